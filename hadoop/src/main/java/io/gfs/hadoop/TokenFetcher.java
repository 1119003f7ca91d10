package io.gfs.hadoop;

import java.io.IOException;
import java.net.URI;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.DtFetcher;
import org.apache.hadoop.security.token.Token;

/** Serves `hadoop dtutil get gfs://NAME FILE`. Without Kerberos, MapReduce and YARN don't ask file systems for tokens. */
public final class TokenFetcher implements DtFetcher {
  @Override
  public Text getServiceName() {
    return new Text(GfsFileSystem.SCHEME);
  }

  @Override
  public boolean isTokenRequired() {
    return true;
  }

  /** Adds nothing and returns null if the cluster needs no token. Throws if the token must not go to a job. */
  @Override
  public Token<?> addDelegationTokens(Configuration configuration, Credentials credentials, String renewer, String url)
      throws IOException {
    Settings settings = new Settings(URI.create(url), configuration);
    Token<?> token = new Login(settings, UserGroupInformation.getCurrentUser()).delegate();
    if (token != null) {
      credentials.addToken(token.getService(), token);
    }
    return token;
  }
}
