package io.gfs.hadoop.testing;

import java.util.Arrays;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * ClosedLengths URL: a listing must show the whole length of a file as soon as it is closed, or Spark skips its
 * end.
 */
public final class ClosedLengths {
  private static final int[] SIZES = {100, 70_000, Programs.MIB + 1, 5 * Programs.MIB / 2};

  private ClosedLengths() {}

  public static void main(String[] arguments) throws Exception {
    Path base = new Path(arguments[0]);
    FileSystem fs = base.getFileSystem(Programs.settings());
    Workload.repeat(SIZES.length, (thread, round) -> {
      Path path = new Path(base, thread + "-" + round + "/file");
      byte[] bytes = Programs.randomBytes(round, SIZES[(thread + round) % SIZES.length]);
      int half = bytes.length / 2;
      FSDataOutputStream out = fs.create(path);
      out.write(bytes, 0, half);
      if (round % 3 == 1) {
        out.hflush();
      } else if (round % 3 == 2) {
        out.close();
        out = fs.append(path);
      }
      out.write(bytes, half, bytes.length - half);
      out.close();
      long listed = fs.listStatus(path.getParent())[0].getLen();
      Programs.check(listed == bytes.length, path + " has " + bytes.length + " bytes, but is listed with " + listed);
      Programs.check(Arrays.equals(Programs.read(fs, path), bytes), path + " has wrong bytes");
    });
  }
}
