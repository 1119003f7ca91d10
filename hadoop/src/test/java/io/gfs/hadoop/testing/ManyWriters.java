package io.gfs.hadoop.testing;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * ManyWriters URL WRITERS MIB: fills many open files in turn, and prints by how many MiB the process grew at
 * most. With a fixed heap and -XX:+AlwaysPreTouch, all of that is outside the heap.
 */
public final class ManyWriters {
  private static final int PIECE_BYTES = 128 << 10;

  private ManyWriters() {}

  public static void main(String[] arguments) throws Exception {
    Path base = new Path(arguments[0]);
    OutputStream[] writers = new OutputStream[Integer.parseInt(arguments[1])];
    int length = Integer.parseInt(arguments[2]) * Programs.MIB;
    // Each writer starts at another offset, so that the files differ.
    byte[] bytes = Programs.randomBytes(0, length + writers.length);
    FileSystem fs = base.getFileSystem(Programs.settings());
    long before = memoryMib("VmRSS");
    for (int n = 0; n < writers.length; n++) {
      writers[n] = fs.create(new Path(base, "part-" + n));
    }
    for (int at = 0; at < length; at += PIECE_BYTES) {
      for (int n = 0; n < writers.length; n++) {
        writers[n].write(bytes, n + at, PIECE_BYTES);
      }
    }
    for (OutputStream writer : writers) {
      writer.close();
    }
    System.out.println(memoryMib("VmHWM") - before);
    for (int n = 0; n < writers.length; n++) {
      byte[] stored = Programs.read(fs, new Path(base, "part-" + n));
      Programs.check(Arrays.equals(stored, 0, stored.length, bytes, n, n + length), "part-" + n + " has wrong bytes");
    }
  }

  private static long memoryMib(String field) throws IOException {
    String status = Files.readString(Paths.get("/proc/self/status"));
    return Long.parseLong(status.split(field + ":\\s*")[1].split(" ")[0]) >> 10;
  }
}
