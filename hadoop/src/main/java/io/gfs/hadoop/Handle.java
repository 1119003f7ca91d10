package io.gfs.hadoop;

import java.io.IOException;
import java.lang.ref.PhantomReference;
import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * An object of the native library: a connection or a stream.
 *
 * <p>While there are handles, a thread releases those that the garbage collector has found unreachable. The native
 * methods are not static, so that a handle stays reachable during its calls.
 */
final class Handle {
  private static final ReferenceQueue<Handle> UNREACHABLE = new ReferenceQueue<>();
  private static final Map<Reference<Handle>, Long> OPEN = new ConcurrentHashMap<>();
  /** How often the thread looks whether it is still needed. */
  private static final long IDLE_CHECK_MS = 5000;
  private static boolean isReleasing;

  /** For the calls that need no object. */
  static final Handle LIBRARY = new Handle(0, null);

  private final long id;
  /** Stays reachable as long as this handle. */
  private final Connection connection;
  private final Reference<Handle> reference = new PhantomReference<>(this, UNREACHABLE);

  private Handle(long id, Connection connection) {
    this.id = id;
    this.connection = connection;
  }

  static synchronized Handle of(long id, Connection connection) {
    Handle handle = new Handle(id, connection);
    OPEN.put(handle.reference, id);
    if (!isReleasing) {
      Thread thread = new Thread(Handle::releaseUnreachable, "gfs-release");
      thread.setDaemon(true);
      thread.setContextClassLoader(null);
      thread.start();
      isReleasing = true;
    }
    return handle;
  }

  private static void releaseUnreachable() {
    while (keepsReleasing()) {
      try {
        Reference<?> lost = UNREACHABLE.remove(IDLE_CHECK_MS);
        if (lost != null) {
          release(lost);
        }
      } catch (InterruptedException | IOException interrupted) {
        // A server interrupts the threads of a job that has ended. Its handles still have to be released.
        Thread.interrupted();
      }
    }
  }

  private static synchronized boolean keepsReleasing() {
    isReleasing = !OPEN.isEmpty();
    return isReleasing;
  }

  /** May be repeated. */
  void release() throws IOException {
    release(reference);
  }

  private static void release(Reference<?> reference) throws IOException {
    Long id = OPEN.remove(reference);
    if (id != null) {
      LIBRARY.nativeCall(id, Message.encode("release"));
    }
  }

  Message call(String method, Object... arguments) throws IOException {
    return new Message(nativeCall(id, Message.encode(method, arguments)));
  }

  int read(long position, byte[] target, int offset, int length) throws IOException {
    return nativeRead(id, position, target, offset, length);
  }

  void readRange(long position, byte[] target, int offset, int length) throws IOException {
    nativeReadRange(id, position, target, offset, length);
  }

  void write(byte[] source, int offset, int length) throws IOException {
    nativeWrite(id, source, offset, length, false);
  }

  void writeLast(byte[] source, int length) throws IOException {
    nativeWrite(id, source, 0, length, true);
  }

  /** Called by runtime.rs. */
  private static boolean isInterrupted() {
    return Thread.currentThread().isInterrupted();
  }

  private native byte[] nativeCall(long handle, byte[] request) throws IOException;

  private native int nativeRead(long handle, long position, byte[] target, int offset, int length)
      throws IOException;

  private native void nativeReadRange(long handle, long position, byte[] target, int offset, int length)
      throws IOException;

  private native void nativeWrite(long handle, byte[] source, int offset, int length, boolean isLast)
      throws IOException;
}
