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
 * <p>Each new handle releases those that the garbage collector has found unreachable. The native methods are not
 * static, so that a handle stays reachable during its calls.
 */
final class Handle {
  private static final ReferenceQueue<Handle> UNREACHABLE = new ReferenceQueue<>();
  private static final Map<Reference<Handle>, Long> OPEN = new ConcurrentHashMap<>();

  /** For the calls that need no object. */
  static final Handle LIBRARY = new Handle(0);

  private final long id;
  private final Reference<Handle> reference = new PhantomReference<>(this, UNREACHABLE);

  private Handle(long id) {
    this.id = id;
  }

  static Handle of(long id) throws IOException {
    Handle handle = new Handle(id);
    OPEN.put(handle.reference, id);
    for (Reference<?> lost = UNREACHABLE.poll(); lost != null; lost = UNREACHABLE.poll()) {
      release(lost);
    }
    return handle;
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
