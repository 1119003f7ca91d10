package io.gfs.hadoop;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.ByteBufferPositionedReadable;
import org.apache.hadoop.fs.ByteBufferReadable;
import org.apache.hadoop.fs.CanUnbuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FSInputStream;
import org.apache.hadoop.fs.FileRange;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.StreamCapabilities;

/** Reads a file up to the length that it had when it was opened. Positioned reads may run at the same time. */
final class GfsInputStream extends FSInputStream
    implements ByteBufferReadable, ByteBufferPositionedReadable, CanUnbuffer, StreamCapabilities {
  /** Shorter reads are served from a buffer, to save native calls. */
  private static final int BUFFER_BYTES = 64 << 10;
  /** A positioned read into a direct buffer passes through an array of at most this size. */
  private static final int COPY_BYTES_MAX = 4 << 20;

  private final Path path;
  private final Handle handle;
  private final long fileLength;
  private final FileSystem.Statistics statistics;
  private volatile boolean isClosed;
  private long position;
  /** The bytes from {@code position} on. */
  private ByteBuffer buffer = ByteBuffer.allocate(0);

  GfsInputStream(Path path, Connection connection, FileSystem.Statistics statistics) throws IOException {
    this.path = path;
    this.statistics = statistics;
    Message opened = connection.callOnExisting("open", path);
    handle = Handle.of(opened.number(), connection);
    fileLength = opened.number();
  }

  @Override
  public synchronized long getPos() {
    return position;
  }

  @Override
  public synchronized void seek(long target) throws IOException {
    if (target < 0 || target > fileLength) {
      throw outside(target);
    }
    checkOpen();
    long inBuffer = buffer.position() + target - position;
    if (inBuffer >= 0 && inBuffer <= buffer.limit()) {
      buffer.position((int) inBuffer);
    } else {
      buffer.limit(0);
    }
    position = target;
  }

  /** The SDK has tried all replicas before a read fails. */
  @Override
  public boolean seekToNewSource(long target) {
    return false;
  }

  @Override
  public synchronized long skip(long count) throws IOException {
    long skipped = Math.max(0, Math.min(count, fileLength - position));
    seek(position + skipped);
    return skipped;
  }

  @Override
  public synchronized int available() throws IOException {
    checkOpen();
    return upToEnd(position, Integer.MAX_VALUE);
  }

  @Override
  public synchronized int read() throws IOException {
    if (available() == 0) {
      return -1;
    }
    fillBuffer();
    advance(1);
    return buffer.get() & 0xff;
  }

  @Override
  public int read(byte[] target, int offset, int length) throws IOException {
    validatePositionedReadArgs(0, target, offset, length);
    return length == 0 ? 0 : read(ByteBuffer.wrap(target, offset, length));
  }

  @Override
  public synchronized int read(ByteBuffer target) throws IOException {
    if (available() == 0) {
      return -1;
    }
    long start = position;
    int targetStart = target.position();
    try {
      return fill(target);
    } catch (IOException failure) {
      // The caller learns of no bytes, so its next read must begin where this one did.
      target.position(targetStart);
      seek(start);
      throw failure;
    }
  }

  /** Many programs take a short read for the end of the file, so the target is filled. */
  private int fill(ByteBuffer target) throws IOException {
    int wanted = upToEnd(position, target.remaining());
    for (int left = wanted; left > 0; ) {
      int count;
      if (!buffer.hasRemaining() && left >= BUFFER_BYTES && target.hasArray()) {
        buffer.limit(0);
        count = fetch(target.array(), target.arrayOffset() + target.position(), left);
        target.position(target.position() + count);
      } else {
        fillBuffer();
        count = Math.min(left, buffer.remaining());
        target.put(buffer.array(), buffer.position(), count);
        buffer.position(buffer.position() + count);
      }
      advance(count);
      left -= count;
    }
    return wanted;
  }

  private void fillBuffer() throws IOException {
    if (buffer.hasRemaining()) {
      return;
    }
    if (buffer.capacity() == 0) {
      buffer = ByteBuffer.allocate(upToEnd(0, BUFFER_BYTES));
    }
    // The buffer stays empty if the fetch fails.
    buffer.limit(0);
    buffer.limit(fetch(buffer.array(), 0, upToEnd(position, BUFFER_BYTES)));
  }

  private int fetch(byte[] target, int offset, int length) throws IOException {
    if (position + length == fileLength) {
      // There is nothing to read ahead, and the SDK need not ask whether the file has grown.
      handle.readRange(position, target, offset, length);
      return length;
    }
    int count = handle.read(position, target, offset, length);
    if (count == 0) {
      throw new IOException(path + " was truncated while it was read: open it again");
    }
    return count;
  }

  private void advance(int count) {
    position += count;
    statistics.incrementBytesRead(count);
  }

  @Override
  public int read(long from, byte[] target, int offset, int length) throws IOException {
    validatePositionedReadArgs(from, target, offset, length);
    return read(from, ByteBuffer.wrap(target, offset, length));
  }

  @Override
  public int read(long from, ByteBuffer target) throws IOException {
    if (!target.hasRemaining()) {
      return 0;
    }
    checkOpen();
    if (from < 0 || from >= fileLength) {
      return -1;
    }
    int count = upToEnd(from, target.remaining());
    readRange(from, target, count);
    statistics.incrementBytesRead(count);
    return count;
  }

  @Override
  public void readFully(long from, ByteBuffer target) throws IOException {
    long end = from + target.remaining();
    read(from, target);
    if (target.hasRemaining()) {
      throw outside(from < 0 ? from : end);
    }
  }

  /** Adds exactly these bytes to the target. The caller counts them in the statistics. */
  void readRange(long from, ByteBuffer target, int length) throws IOException {
    if (length == 0) {
      return;
    }
    checkOpen();
    if (length > fileLength - from) {
      throw outside(from + length);
    }
    if (target.hasArray()) {
      handle.readRange(from, target.array(), target.arrayOffset() + target.position(), length);
      target.position(target.position() + length);
      return;
    }
    byte[] piece = new byte[Math.min(length, COPY_BYTES_MAX)];
    for (long done = 0; done < length; done += piece.length) {
      int count = (int) Math.min(piece.length, length - done);
      handle.readRange(from + done, piece, 0, count);
      target.put(piece, 0, count);
    }
  }

  @Override
  public void readVectored(List<? extends FileRange> ranges, IntFunction<ByteBuffer> allocate) throws IOException {
    // Spark takes a task's input size from the statistics of the task's own thread.
    statistics.incrementBytesRead(VectoredRead.startAll(this, fileLength, ranges, allocate));
  }

  @Override
  public synchronized void unbuffer() {
    buffer = ByteBuffer.allocate(0);
    try {
      handle.call("unbuffer");
    } catch (IOException closed) {
      // A closed stream has no buffers.
    }
  }

  @Override
  public boolean hasCapability(String capability) {
    return Arrays.asList(READBYTEBUFFER, PREADBYTEBUFFER, VECTOREDIO, UNBUFFER)
        .contains(capability.toLowerCase(Locale.ROOT));
  }

  @Override
  public void close() throws IOException {
    isClosed = true;
    handle.release();
  }

  private int upToEnd(long from, int length) {
    return (int) Math.min(length, fileLength - from);
  }

  private EOFException outside(long offset) {
    return new EOFException("offset " + offset + " is outside of " + path + ", which has " + fileLength + " bytes");
  }

  private void checkOpen() throws IOException {
    if (isClosed) {
      throw new IOException(path + ": " + FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }
}
