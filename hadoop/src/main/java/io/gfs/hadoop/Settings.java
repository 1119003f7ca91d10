package io.gfs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.util.Locale;
import java.util.concurrent.TimeUnit;
import java.util.function.ToLongFunction;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;

/** The settings for one URI. For gfs://NAME/, fs.gfs.NAME.KEY comes before fs.gfs.KEY. */
final class Settings {
  private static final String PREFIX = "fs.gfs.";

  /** Empty if the token must name them. */
  final String masters;
  /** Empty for the SDK's usual files. */
  final String tokenFile;
  final long timeoutMs;
  final long writeBufferBytes;
  final String libraryDirectory;
  final Locations.Hosts hosts;
  final boolean followsLinks;
  final boolean proxyUsersShareToken;

  private final Configuration configuration;
  private final String authority;

  Settings(URI uri, Configuration configuration) throws IOException {
    this.configuration = configuration;
    // FileSystem takes gfs:/// for the default file system. FileContext must go to the same cluster.
    URI usual = FileSystem.getDefaultUri(configuration);
    URI cluster = uri.getAuthority() == null && GfsFileSystem.SCHEME.equals(usual.getScheme()) ? usual : uri;
    authority = isBorrowed(cluster.getAuthority(), usual) ? null : cluster.getAuthority();
    if (configuration.get(key("token")) != null) {
      throw new IOException(key("token")
          + " is refused, because settings get logged: save the token in a file, and set fs.gfs.token.file");
    }
    masters = findMasters();
    if (authority != null && cluster.getHost() == null) {
      throw new IOException("FileContext fails on gfs://" + authority + ": use only letters, digits and hyphens");
    }
    tokenFile = text("token.file", "");
    libraryDirectory = text("library.dir", System.getProperty("java.io.tmpdir"));
    timeoutMs = atLeast(1, "timeout", "a time such as 30s",
        key -> configuration.getTimeDuration(key, 30, TimeUnit.SECONDS, TimeUnit.MILLISECONDS));
    writeBufferBytes = atLeast(4 << 20, "write.buffer", "a size of at least 4m",
        key -> configuration.getLongBytes(key, 128 << 20));
    try {
      hosts = Locations.Hosts.valueOf(text("locations", "addresses").toUpperCase(Locale.ROOT));
    } catch (IllegalArgumentException unknown) {
      throw refusal("locations", "addresses, names or none");
    }
    followsLinks = isChosen("links", "show", "follow");
    proxyUsersShareToken = isChosen("proxy.users", "refuse", "share-token");
  }

  /** Spark and Hive complete gfs:///path with the authority of the default file system, even if that is HDFS. */
  private boolean isBorrowed(String name, URI usual) {
    return name != null && !GfsFileSystem.SCHEME.equals(usual.getScheme()) && name.equals(usual.getAuthority())
        && configuration.get(PREFIX + name + ".masters") == null;
  }

  private boolean isChosen(String name, String usual, String other) throws IOException {
    String value = text(name, usual);
    if (!value.equalsIgnoreCase(usual) && !value.equalsIgnoreCase(other)) {
      throw refusal(name, usual + " or " + other);
    }
    return value.equalsIgnoreCase(other);
  }

  private String findMasters() throws IOException {
    if (authority == null) {
      return text("masters", System.getenv().getOrDefault("GFS_MASTERS", ""));
    }
    if (authority.contains(",")) {
      throw new IOException("gfs://" + authority + " names several masters, but Hadoop splits paths at commas: "
          + "set fs.gfs.masters and write gfs:///path, or set fs.gfs.NAME.masters and write gfs://NAME/path");
    }
    String key = PREFIX + authority + ".masters";
    String named = configuration.getTrimmed(key, authority.contains(":") ? authority : "");
    if (named.isEmpty()) {
      throw new IOException("unknown cluster name " + authority + ": write gfs:///" + authority
          + " if it is a directory, or gfs://" + authority + ":PORT if it is a master, or set " + key);
    }
    return named;
  }

  private String key(String name) {
    String ofCluster = PREFIX + authority + "." + name;
    return authority != null && configuration.get(ofCluster) != null ? ofCluster : PREFIX + name;
  }

  private String text(String name, String otherwise) {
    return configuration.getTrimmed(key(name), otherwise);
  }

  private long atLeast(long min, String name, String expected, ToLongFunction<String> parse) throws IOException {
    long value;
    try {
      value = parse.applyAsLong(key(name));
    } catch (IllegalArgumentException | IndexOutOfBoundsException malformed) {
      throw refusal(name, expected);
    }
    if (value < min) {
      throw refusal(name, expected);
    }
    return value;
  }

  private IOException refusal(String name, String expected) {
    return new IOException(key(name) + " is \"" + text(name, "") + "\": set it to " + expected);
  }
}
