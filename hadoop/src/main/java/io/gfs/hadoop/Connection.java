package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsDirectoryException;
import org.apache.hadoop.util.ShutdownHookManager;

/**
 * A connection to a cluster. File systems with equal settings share it until the JVM ends, because each FileContext
 * makes a file system and never closes it.
 */
final class Connection {
  private static final Map<List<Object>, Connection> SHARED = new ConcurrentHashMap<>();

  final long chunkBytes;
  final Identity identity;
  private final Handle handle;

  private Connection(Message reply) throws IOException {
    handle = Handle.of(reply.number());
    chunkBytes = reply.number();
    identity = new Identity(reply);
  }

  static Connection of(Settings settings) throws IOException {
    List<Object> arguments =
        Arrays.asList(settings.masters, settings.tokenFile, settings.timeoutMs, settings.writeBufferBytes);
    if (!SHARED.containsKey(arguments)) {
      NativeLibrary.load(settings.libraryDirectory);
      // Without a lock: a cluster that is down must not block threads that can't be interrupted then.
      Connection made = new Connection(Handle.LIBRARY.call("connect", arguments.toArray()));
      if (SHARED.putIfAbsent(arguments, made) == null) {
        made.endSessionsAtExit();
      } else {
        made.endSessions();
        made.handle.release();
      }
    }
    return SHARED.get(arguments);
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
      throw new FileNotFoundException(absolute + " is a directory, not a file");
    }
  }

  /** The path within the cluster. */
  static String text(Path absolute) {
    String path = absolute.toUri().getPath();
    // A Path that was made from a URI keeps a slash at its end.
    return path.length() > 1 && path.endsWith("/") ? path.substring(0, path.length() - 1) : path;
  }

  private void endSessionsAtExit() {
    try {
      // After Hadoop has closed its file systems.
      ShutdownHookManager.get().addShutdownHook(this::endSessions, FileSystem.SHUTDOWN_HOOK_PRIORITY - 1);
    } catch (IllegalStateException alreadyEnding) {
      // The masters end a silent session after some minutes.
    }
  }

  private void endSessions() {
    try {
      handle.call("endSessions", "/");
    } catch (IOException interrupted) {
      // As above.
    }
  }
}
