package io.gfs.hadoop.spark;

import io.gfs.hadoop.TokenFetcher;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.spark.SparkContext;
import org.apache.spark.api.plugin.DriverPlugin;
import org.apache.spark.api.plugin.ExecutorPlugin;
import org.apache.spark.api.plugin.PluginContext;
import org.apache.spark.api.plugin.SparkPlugin;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Brings the driver's tokens into the Credentials of the executors. Spark does that by itself only with Kerberos.
 *
 * <p>Executors ask for them: what a plugin passes at its start becomes a setting, and settings reach logs.
 */
public final class TokenPlugin implements SparkPlugin {
  private static final Logger LOG = LoggerFactory.getLogger(TokenPlugin.class);

  @Override
  public DriverPlugin driverPlugin() {
    return new Driver();
  }

  @Override
  public ExecutorPlugin executorPlugin() {
    return new Executor();
  }

  private static final class Driver implements DriverPlugin {
    private final Credentials credentials = new Credentials();

    @Override
    public Map<String, String> init(SparkContext spark, PluginContext context) {
      if (!spark.isLocal()) {
        collect(spark.hadoopConfiguration());
      }
      if (credentials.numberOfTokens() > 0 && !context.conf().getBoolean("spark.authenticate", false)) {
        LOG.warn("anybody who reaches the driver's port can get the job's gfs token: turn spark.authenticate on");
      }
      return Collections.emptyMap();
    }

    /** The settings may name clusters that this job doesn't use. So one token is enough for it to start. */
    private void collect(Configuration configuration) {
      List<String> urls = new ArrayList<>(Collections.singleton("gfs:///"));
      for (String key : configuration.getValByRegex("^fs\\.gfs\\.[A-Za-z0-9.-]+\\.masters$").keySet()) {
        urls.add("gfs://" + key.substring("fs.gfs.".length(), key.lastIndexOf('.')));
      }
      List<String> failures = new ArrayList<>();
      for (String url : urls) {
        try {
          new TokenFetcher().addDelegationTokens(configuration, credentials, null, url);
        } catch (IOException failure) {
          failures.add(url + ": " + failure.getMessage());
        }
      }
      if (credentials.numberOfTokens() == 0 && !failures.isEmpty()) {
        throw new IllegalStateException(String.join("; ", failures));
      }
      failures.forEach(failure -> LOG.warn("executors get no token for {}", failure));
    }

    @Override
    public Object receive(Object request) throws IOException {
      ByteArrayOutputStream bytes = new ByteArrayOutputStream();
      credentials.write(new DataOutputStream(bytes));
      return bytes.toByteArray();
    }
  }

  private static final class Executor implements ExecutorPlugin {
    @Override
    public void init(PluginContext context, Map<String, String> settings) {
      try {
        Credentials credentials = new Credentials();
        credentials.readFields(new DataInputStream(new ByteArrayInputStream((byte[]) context.ask("tokens"))));
        UserGroupInformation.getCurrentUser().addCredentials(credentials);
      } catch (Exception failure) {
        throw new IllegalStateException("can't get the gfs tokens from the driver", failure);
      }
    }
  }
}
