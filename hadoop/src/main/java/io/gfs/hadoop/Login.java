package io.gfs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Which token a file system uses, and which one it gives to a job (decision 0109).
 *
 * <p>In Hadoop's Credentials, the password is the token of gfs. The identifier, which logs show, has the addresses of
 * the masters, with commas between them.
 */
final class Login {
  private static final Logger LOG = LoggerFactory.getLogger(Login.class);
  private static final Text KIND = new Text("GFS_TOKEN");

  final Connection connection;
  private final Settings settings;
  private final UserGroupInformation user;
  /** The token from the user's credentials, or null. */
  private final Token<?> received;

  Login(Settings settings, UserGroupInformation user) throws IOException {
    this.settings = settings;
    this.user = user;
    received = find(user, settings.masters);
    connection = Connection.of(settings, received == null ? "" : new String(received.getPassword(), UTF_8));
    Identity identity = connection.identity;
    if (!identity.hasToken() || isOwnToken(user, identity)) {
      return;
    }
    String name = user.getShortUserName();
    if (user.getRealUser() == null) {
      // Spark's executors run as such a user, so this can't be refused.
      if (connection.hasWarned.compareAndSet(false, true)) {
        LOG.warn("Hadoop's user {} has no gfs token in its credentials, and gets the rights of {}", name, identity.name);
      }
    } else if (!settings.proxyUsersShareToken) {
      throw new AccessControlException(user.getRealUser().getShortUserName() + " acts for " + name
          + ", who would get the rights of the gfs user " + identity.name + ": add a token of " + name
          + " to the proxy user's credentials, or set fs.gfs.proxy.users to share-token");
    }
  }

  /** The token for these masters in a user's credentials, or null. If no masters are named, any token fits. */
  private static Token<?> find(UserGroupInformation user, String masters) throws IOException {
    List<Token<?>> found = new ArrayList<>();
    for (Token<?> token : user.getCredentials().getAllTokens()) {
      if (token.getKind().equals(KIND) && (masters.isEmpty()
          || !Collections.disjoint(addresses(masters), addresses(new String(token.getIdentifier(), UTF_8))))) {
        found.add(token);
      }
    }
    if (found.stream().distinct().count() > 1) {
      throw new IOException("the credentials of " + user.getShortUserName() + " have several gfs tokens that fit: "
          + "keep one for each cluster, and set the masters as `gfs hadoop config` prints them");
    }
    return found.isEmpty() ? null : found.get(0);
  }

  private static List<String> addresses(String masters) {
    return Arrays.asList(masters.trim().split("\\s*,\\s*"));
  }

  /** Services copy their credentials to proxy users. So for those, only the name in the cluster counts. */
  private boolean isOwnToken(UserGroupInformation holder, Identity identity) throws IOException {
    String name = holder.getShortUserName();
    return name.equals(identity.name) || holder.getRealUser() == null
        && (name.equals(UserGroupInformation.getLoginUser().getShortUserName())
            || received != null && holder.getCredentials().getAllTokens().contains(received));
  }

  /** The same for all names of a cluster; null if the connection has no token. */
  String service() {
    return connection.identity.hasToken() ? "gfs-" + connection.cluster : null;
  }

  /** The token for a job; null if the connection has none. */
  Token<?> delegate() throws IOException {
    if (service() == null) {
      return null;
    }
    if (received != null) {
      checkRecipients(connection.identity);
      return received.copyToken();
    }
    Message found = connection.tokenIn(settings.tokenFile);
    String token = found.text();
    if (token.isEmpty()) {
      throw new Withheld("the saved token of this user or machine is not passed to jobs: "
          + "name the file of the job's token in GFS_TOKEN_FILE or fs.gfs.token.file");
    }
    // The file may have got another token since the connection was made.
    checkRecipients(Connection.of(settings, token).identity);
    String masters = found.text() + (settings.masters.isEmpty() ? "" : "," + settings.masters);
    return new Token<>(masters.getBytes(UTF_8), token.getBytes(UTF_8), KIND, new Text(service()));
  }

  private void checkRecipients(Identity identity) throws IOException {
    if (!identity.isLimited()) {
      throw new Withheld(identity.name + " is neither a plain user nor confined: "
          + "make a token for the job with `gfs user add NAME --uid UID --directory PATH`");
    }
    for (UserGroupInformation recipient : Arrays.asList(user, UserGroupInformation.getCurrentUser())) {
      if (!isOwnToken(recipient, identity)) {
        String name = recipient.getShortUserName();
        throw new Withheld("it would be one of " + name + ", but the token is that of " + identity.name
            + ": add a token of " + name + " to that user's credentials");
      }
    }
  }

  /** The token works, but must not go to this job. */
  static final class Withheld extends AccessControlException {
    private static final long serialVersionUID = 1;

    Withheld(String reason) {
      super("the job gets no gfs token, because " + reason);
    }
  }
}
