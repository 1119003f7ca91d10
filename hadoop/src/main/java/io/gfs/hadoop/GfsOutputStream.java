package io.gfs.hadoop;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.channels.ClosedChannelException;
import java.util.Arrays;
import java.util.function.Consumer;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.StreamCapabilities;
import org.apache.hadoop.fs.Syncable;

/** Writes a file. After a failure or an interrupt, close fails too, so that no task commits a part of a file. */
final class GfsOutputStream extends OutputStream implements Syncable, StreamCapabilities {
  /** A file that fits is stored in one step. An array of twice this size would take a whole region of G1's heap. */
  private static final int BUFFER_BYTES_MAX = 256 << 10;
  /** The SDK sends pieces of this size without another copy. */
  private static final int PIECE_BYTES = 1 << 20;

  private final Path path;
  private final Handle handle;
  private final Consumer<GfsOutputStream> onClose;
  private byte[] buffer = new byte[8 << 10];
  private int buffered;
  private boolean isSynced = true;
  private boolean isClosed;
  private IOException failure;

  GfsOutputStream(Path path, Handle handle, Consumer<GfsOutputStream> onClose) {
    this.path = path;
    this.handle = handle;
    this.onClose = onClose;
  }

  @Override
  public synchronized void write(int value) throws IOException {
    checkUsable();
    makeRoom(1);
    buffer[buffered++] = (byte) value;
    isSynced = false;
  }

  @Override
  public synchronized void write(byte[] source, int offset, int length) throws IOException {
    checkUsable();
    if (offset < 0 || length < 0 || length > source.length - offset) {
      throw new ArrayIndexOutOfBoundsException(length + " bytes at " + offset + " of " + source.length);
    }
    isSynced = false;
    if (length <= BUFFER_BYTES_MAX) {
      makeRoom(length);
      System.arraycopy(source, offset, buffer, buffered, length);
      buffered += length;
      return;
    }
    sendBuffer();
    for (int left = length; left > 0; left -= PIECE_BYTES) {
      send(source, offset + length - left, Math.min(left, PIECE_BYTES));
    }
  }

  private void makeRoom(int length) throws IOException {
    if (buffered + length > BUFFER_BYTES_MAX) {
      sendBuffer();
    }
    if (buffered + length > buffer.length) {
      buffer = Arrays.copyOf(buffer, Math.min(2 * (buffered + length), BUFFER_BYTES_MAX));
    }
  }

  private void sendBuffer() throws IOException {
    if (buffered > 0) {
      send(buffer, 0, buffered);
      buffered = 0;
    }
  }

  private void send(byte[] source, int offset, int length) throws IOException {
    try {
      handle.write(source, offset, length);
    } catch (IOException error) {
      throw fail(error);
    }
  }

  @Override
  public void hflush() throws IOException {
    hsync();
  }

  @Override
  public synchronized void hsync() throws IOException {
    checkUsable();
    if (isSynced) {
      return;
    }
    sendBuffer();
    try {
      handle.call("sync");
    } catch (IOException error) {
      throw fail(error);
    }
    isSynced = true;
  }

  @Override
  public boolean hasCapability(String capability) {
    return capability.equalsIgnoreCase(HSYNC) || capability.equalsIgnoreCase("hflush");
  }

  @Override
  public synchronized void close() throws IOException {
    if (isClosed) {
      return;
    }
    try {
      checkUsable();
      handle.writeLast(buffer, buffered);
    } finally {
      isClosed = true;
      release();
    }
  }

  /** A killed task may never close its stream, so a failure frees the memory and the lock. */
  private IOException fail(IOException error) throws IOException {
    failure = error;
    release();
    return error;
  }

  private void release() throws IOException {
    buffer = null;
    onClose.accept(this);
    handle.release();
  }

  private void checkUsable() throws IOException {
    if (isClosed) {
      throw new ClosedChannelException();
    }
    if (failure != null) {
      throw new IOException(path + " is incomplete, because a write has failed: " + failure.getMessage(), failure);
    }
  }
}
