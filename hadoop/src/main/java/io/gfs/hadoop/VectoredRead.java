package io.gfs.hadoop;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.FileRange;

/** Ranges of a file that are read with one request. Hadoop before 3.3.5 lacks FileRange, and never loads this class. */
final class VectoredRead implements Runnable {
  /** Reading a gap of this size costs less than another request. */
  private static final int GAP_BYTES_MAX = 64 << 10;
  private static final int MERGED_BYTES_MAX = 1 << 20;
  private static final int THREADS = 32;
  /** If more reads wait, the caller makes the next one itself. */
  private static final int WAITING_MAX = 1024;
  private static final ThreadPoolExecutor POOL = newPool();

  private final GfsInputStream stream;
  private final List<Part> parts = new ArrayList<>();
  private final long start;
  private long end;

  private VectoredRead(GfsInputStream stream, long start) {
    this.stream = stream;
    this.start = start;
  }

  /** Gives each range its future, and returns the number of bytes of all. */
  static long startAll(GfsInputStream stream, long fileLength, List<? extends FileRange> ranges,
      IntFunction<ByteBuffer> allocate) throws IOException {
    List<VectoredRead> reads = new ArrayList<>();
    VectoredRead last = null;
    long bytes = 0;
    for (FileRange range : sortAndCheck(ranges)) {
      long rangeEnd = range.getOffset() + range.getLength();
      // A range beyond the end of the file fails alone.
      if (last == null || rangeEnd > fileLength || range.getOffset() - last.end > GAP_BYTES_MAX
          || rangeEnd - last.start > MERGED_BYTES_MAX) {
        last = new VectoredRead(stream, range.getOffset());
        reads.add(last);
      }
      // Allocators need not be thread-safe, so this thread calls them.
      last.parts.add(new Part(range, allocate.apply(range.getLength())));
      last.end = rangeEnd;
      bytes += range.getLength();
    }
    reads.forEach(POOL::execute);
    return bytes;
  }

  private static List<FileRange> sortAndCheck(List<? extends FileRange> ranges) throws EOFException {
    List<FileRange> sorted = new ArrayList<>(ranges);
    sorted.sort(Comparator.comparingLong(FileRange::getOffset));
    long end = 0;
    for (FileRange range : sorted) {
      if (range.getLength() < 0) {
        throw new IllegalArgumentException(range + " has a negative length");
      }
      if (range.getOffset() < 0) {
        throw new EOFException(range + " has a negative offset");
      }
      if (range.getOffset() < end) {
        throw new IllegalArgumentException(range + " overlaps another range");
      }
      end = range.getOffset() + range.getLength();
    }
    return sorted;
  }

  @Override
  public void run() {
    try {
      int length = (int) (end - start);
      if (parts.size() == 1) {
        stream.readRange(start, parts.get(0).target, length);
      } else {
        ByteBuffer merged = ByteBuffer.allocate(length);
        stream.readRange(start, merged, length);
        parts.forEach(part -> part.target.put(merged.array(), (int) (part.offset - start), part.length));
      }
      for (Part part : parts) {
        part.target.flip();
        part.result.complete(part.target);
      }
    } catch (IOException | RuntimeException | Error failure) {
      parts.forEach(part -> part.result.completeExceptionally(failure));
    }
  }

  private static ThreadPoolExecutor newPool() {
    ThreadPoolExecutor pool =
        new ThreadPoolExecutor(THREADS, THREADS, 1, TimeUnit.MINUTES, new ArrayBlockingQueue<>(WAITING_MAX));
    pool.setThreadFactory(work -> {
      Thread thread = new Thread(work, "gfs-vectored-read");
      thread.setDaemon(true);
      return thread;
    });
    pool.setRejectedExecutionHandler(new ThreadPoolExecutor.CallerRunsPolicy());
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  /** One range of the caller. */
  private static final class Part {
    final long offset;
    final int length;
    final ByteBuffer target;
    final CompletableFuture<ByteBuffer> result = new CompletableFuture<>();

    Part(FileRange range, ByteBuffer target) {
      offset = range.getOffset();
      length = range.getLength();
      this.target = target;
      range.setData(result);
    }
  }
}
