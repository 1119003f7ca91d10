package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsDirectoryException;
import org.apache.hadoop.util.ShutdownHookManager;

/**
 * A connection to a cluster. File systems with equal settings and tokens share it. It ends when the garbage collector
 * finds it unused, because each FileContext makes a file system and never closes it.
 */
final class Connection {
  private static final Map<List<Object>, WeakReference<Connection>> SHARED = new HashMap<>();

  static {
    try {
      // After Hadoop has closed its file systems.
      ShutdownHookManager.get().addShutdownHook(Connection::endSessions, FileSystem.SHUTDOWN_HOOK_PRIORITY - 1);
    } catch (IllegalStateException alreadyEnding) {
      // The masters end a silent session after some minutes.
    }
  }

  final long chunkBytes;
  /** The cluster's id. */
  final String cluster;
  final Identity identity;
  /** Whether the log says that Hadoop's users share the token. */
  final AtomicBoolean hasWarned = new AtomicBoolean();
  private final Handle handle;

  private Connection(Message reply) {
    handle = Handle.of(reply.number(), this);
    chunkBytes = reply.number();
    cluster = reply.text();
    identity = new Identity(reply);
  }

  /** With an empty token, the settings say where to find one. */
  static Connection of(Settings settings, String token) throws IOException {
    List<Object> arguments =
        Arrays.asList(settings.masters, token, settings.tokenFile, settings.timeoutMs, settings.writeBufferBytes);
    Connection shared = find(arguments);
    if (shared != null) {
      return shared;
    }
    NativeLibrary.load(settings.libraryDirectory);
    // Without a lock: a cluster that is down must not block threads that can't be interrupted then.
    return share(arguments, new Connection(Handle.LIBRARY.call("connect", arguments.toArray())));
  }

  private static synchronized Connection find(List<Object> arguments) {
    WeakReference<Connection> shared = SHARED.get(arguments);
    return shared == null ? null : shared.get();
  }

  /** Returns the connection of another thread if that was faster. */
  private static synchronized Connection share(List<Object> arguments, Connection made) {
    Connection earlier = find(arguments);
    if (earlier != null) {
      return earlier;
    }
    SHARED.values().removeIf(shared -> shared.get() == null);
    SHARED.put(arguments, new WeakReference<>(made));
    return made;
  }

  /** This cluster's token in the file, or else in that of GFS_TOKEN_FILE, and its masters. Empty without a file. */
  Message tokenIn(String file) throws IOException {
    return handle.call("delegate", "", file);
  }

  /** Makes a call of connection.rs. */
  Message call(String method, Path absolute, Object... arguments) throws IOException {
    return handle.call(method, text(absolute), arguments);
  }

  /** As {@link #call}, for an entry that must exist. As on HDFS, one of the wrong type counts as missing. */
  Message callOnExisting(String method, Path absolute, Object... arguments) throws IOException {
    try {
      return call(method, absolute, arguments);
    } catch (ParentNotDirectoryException belowFile) {
      throw new FileNotFoundException(belowFile.getMessage());
    } catch (PathIsDirectoryException directory) {
      throw new FileNotFoundException(absolute + (call("isLink", absolute).flag()
          ? " is a symbolic link to a directory, not a file: to list such links as directories, set fs.gfs.links to follow"
          : " is a directory, not a file"));
    }
  }

  /** The path within the cluster. */
  static String text(Path absolute) {
    String path = absolute.toUri().getPath();
    // A Path that was made from a URI keeps a slash at its end.
    return path.length() > 1 && path.endsWith("/") ? path.substring(0, path.length() - 1) : path;
  }

  private static synchronized List<Connection> all() {
    return SHARED.values().stream().map(WeakReference::get).filter(Objects::nonNull).collect(Collectors.toList());
  }

  private static void endSessions() {
    try {
      for (Connection connection : all()) {
        connection.handle.call("endSessions", "/");
      }
    } catch (IOException interrupted) {
      // The masters end a silent session after some minutes.
    }
  }
}
