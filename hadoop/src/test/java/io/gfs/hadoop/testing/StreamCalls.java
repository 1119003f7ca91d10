package io.gfs.hadoop.testing;

import io.gfs.hadoop.testing.Comparison.Side;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.FileRange;

/** The random calls on open and closed streams, for {@link SeededCalls}. */
final class StreamCalls {
  private interface Read {
    int into(ByteBuffer buffer) throws Exception;
  }

  private final Comparison both;
  private final Random random;

  StreamCalls(Comparison both) {
    this.both = both;
    random = both.random;
  }

  static String digest(byte[] bytes) {
    return bytes == null ? null : bytes.length + " bytes with hash " + Arrays.hashCode(bytes);
  }

  /** Mostly small, and sometimes larger than a chunk and than the connector's buffers. */
  private int size() {
    return random.nextInt(both.pick(List.of(1, 10, 10, 600, 600, 5000, 5000, 5000, 200_000, 3 * Programs.MIB)));
  }

  void write(String name) {
    for (int left = random.nextInt(5); left > 0; left--) {
      writeOnce(name, "open");
    }
    both.run("out.close", "open", side -> side.out.close());
    if (random.nextInt(4) == 0) {
      writeOnce(name, "closed");
      both.run("out.close", "closed", side -> side.out.close());
    }
    both.ask("contents", "closed", side -> digest(Programs.read(side.fs, side.path(name))));
  }

  private void writeOnce(String name, String state) {
    byte[] bytes = Programs.randomBytes(random.nextLong(), size() + 2);
    switch (random.nextInt(12)) {
      case 0 -> both.run("out.write()", state, side -> side.out.write(bytes[0]));
      case 1 -> both.run("out.flush", state, side -> side.out.flush());
      case 2 -> both.ask("out.getPos", state, side -> side.out.getPos());
      case 3 -> both.run("out.write(bad bounds)", state, side -> side.out.write(bytes, 1, bytes.length));
      case 4, 5 -> {
        both.run("out.write(array)", state, side -> side.out.write(bytes));
        if (random.nextBoolean()) {
          both.run("out.hflush", state, side -> side.out.hflush());
        } else {
          both.run("out.hsync", state, side -> side.out.hsync());
        }
        both.ask("contents", "flushed", side -> digest(Programs.read(side.fs, side.path(name))));
      }
      case 6 -> both.ask("exists", "output " + state, side -> side.fs.exists(side.path(name)));
      default -> both.run("out.write(array)", state, side -> side.out.write(bytes, 1, bytes.length - 2));
    }
  }

  void read(String name, long length) throws Exception {
    for (int left = random.nextInt(16); left > 0; left--) {
      String call = readOnce(name, length, false);
      long expected = both.reference.in.getPos();
      long actual = both.subject.in.getPos();
      if (expected != actual) {
        both.mismatch(call + " | position | position", expected, actual);
        break;
      }
    }
    both.run("in.close", "open", side -> side.in.close());
    if (random.nextInt(3) == 0) {
      readOnce(name, length, true);
      both.run("in.close", "closed", side -> side.in.close());
    }
  }

  private static String where(long at, int size, long length) {
    String range = at + size > length ? "across end" : "inside";
    return (size == 0 ? "0 bytes " : "") + (at < 0 ? "negative" : at > length ? "past end" : at == length
        ? "at end" : range);
  }

  /** Returns the call and its situation. */
  private String readOnce(String name, long length, boolean closed) throws Exception {
    long at = random.nextBoolean() ? random.nextLong(length + 1) : both.pick(List.of(-1L, 0L, length - 1, length,
        length + 1));
    int size = closed ? 1 : size();
    long position = both.reference.in.getPos();
    both.operands = "%s (length %d, position %d, offset %d, size %d)".formatted(name, length, position, at, size);
    String state = closed ? "closed, " : "";
    String here = state + where(position, size, length);
    String there = state + where(at, size, length);
    IntFunction<ByteBuffer> allocate = random.nextBoolean() ? ByteBuffer::allocate : ByteBuffer::allocateDirect;
    return switch (random.nextInt(14)) {
      case 0 -> ask("in.read()", state + where(position, 1, length), side -> side.in.read());
      case 1 -> ask("in.read(array)", here, side -> fill(ByteBuffer.allocate(size),
          to -> advance(to, side.in.read(to.array(), to.position(), to.remaining()))));
      case 2 -> ask("in.read(buffer)", here, side -> fill(allocate.apply(size), side.in::read));
      case 3 -> ask("in.read(offset, array)", there, side -> fill(ByteBuffer.allocate(size),
          to -> advance(to, side.in.read(at + to.position(), to.array(), to.position(), to.remaining()))));
      case 4 -> ask("in.read(offset, buffer)", there,
          side -> fill(allocate.apply(size), to -> side.in.read(at + to.position(), to)));
      case 5 -> ask("in.readFully(offset, array)", there, side -> {
        byte[] bytes = new byte[size + 2];
        side.in.readFully(at, bytes, 1, size);
        return digest(bytes);
      });
      case 6 -> ask("in.readFully(offset, buffer)", there, side -> {
        ByteBuffer buffer = allocate.apply(size + 2).position(1).limit(size + 1);
        side.in.readFully(at, buffer);
        return buffer.position() + " " + buffer.clear().hashCode();
      });
      case 7 -> ask("in.skip", here, side -> side.in.skip(size));
      case 8 -> ask("in.available", state + where(position, 1, length), side -> side.in.available());
      case 9 -> ask("in.read(bad bounds)", state + where(position, 1, length), side -> side.in.read(new byte[4], 2, 3));
      case 10 -> ask("in.readVectored", there, side -> readVectored(side, List.of(range(at, size)), allocate));
      case 11 -> {
        List<FileRange> ranges = disjointRanges(length);
        String kind = ranges.isEmpty() ? "no ranges" : random.nextInt(6) == 0 ? "overlapping" : "disjoint";
        if (kind.equals("overlapping")) {
          ranges.add(ranges.get(0));
        }
        yield ask("in.readVectored", state + kind, side -> readVectored(side, ranges, allocate));
      }
      default -> ask("in.seek", state + where(at, 1, length), side -> {
        side.in.seek(at);
        return "ok";
      });
    };
  }

  private String ask(String call, String situation, Comparison.Query query) {
    both.ask(call, situation, query);
    return call + " | " + situation;
  }

  /** Repeats the read, because each may be short. Returns the first result if there are no bytes. */
  private static Object fill(ByteBuffer buffer, Read read) throws Exception {
    int total = 0;
    int count;
    do {
      count = read.into(buffer);
      total += Math.max(count, 0);
    } while (count > 0 && buffer.hasRemaining());
    return total == 0 ? count : total + " bytes with hash " + buffer.flip().hashCode();
  }

  private static int advance(ByteBuffer buffer, int count) {
    buffer.position(buffer.position() + Math.max(count, 0));
    return count;
  }

  private static FileRange range(long offset, int size) {
    return FileRange.createFileRange(offset, size);
  }

  private List<FileRange> disjointRanges(long length) {
    List<FileRange> ranges = new ArrayList<>();
    for (long at = 0; at < length && ranges.size() < 8; at += size()) {
      int size = (int) Math.min(1 + size(), length - at);
      ranges.add(range(at, size));
      at += size;
    }
    Collections.shuffle(ranges, random);
    return ranges;
  }

  private static List<String> readVectored(Side side, List<FileRange> wanted,
      IntFunction<ByteBuffer> allocate) throws Exception {
    List<FileRange> ranges = wanted.stream().map(range -> range(range.getOffset(), range.getLength())).toList();
    side.in.readVectored(ranges, allocate);
    List<String> results = new ArrayList<>();
    for (FileRange range : ranges) {
      ByteBuffer data = range.getData().get();
      results.add(data.remaining() + " bytes with hash " + data.hashCode());
    }
    return results;
  }
}
