package io.gfs.hadoop.testing;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.util.Arrays;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.util.functional.RemoteIterators;

/**
 * Times operations for hadoop/bench. Each line has an operation, a URL and a count between tabs. The answer is
 * in seconds.
 */
public final class Stopwatch {
  private static final int PIECE_BYTES = 64 << 10;
  private static final int SMALL_BYTES = 4 << 10;
  private static final byte[] DATA = Programs.randomBytes(0, Programs.MIB + PIECE_BYTES);

  private Stopwatch() {}

  public static void main(String[] arguments) throws IOException {
    Configuration settings = Programs.settings();
    for (String line; (line = Programs.INPUT.readLine()) != null; ) {
      String[] words = line.split("\t");
      Path path = new Path(words[1]);
      FileSystem fs = path.getFileSystem(settings);
      int count = Integer.parseInt(words[2]);
      long start = System.nanoTime();
      switch (words[0]) {
        case "write-stream" -> writeStream(fs, path, count);
        case "read-stream" -> readStream(fs, path, count);
        case "write-small" -> writeSmall(fs, path, count);
        case "read-small" -> readSmall(fs, path, count);
        case "list" -> Programs.check(fs.listStatus(path).length == count, "wrong number of files");
        case "list-located", "list-then-locate" -> locate(fs, path, count, words[0].equals("list-located"));
        case "delete" -> fs.delete(path, true);
        default -> throw new AssertionError("unknown operation " + words[0]);
      }
      System.out.println((System.nanoTime() - start) / 1e9);
    }
  }

  /** Each piece and each small file starts at another offset of the data, so that a mix-up is noticed. */
  private static int offset(int number) {
    return number % Programs.MIB;
  }

  private static void writeStream(FileSystem fs, Path path, int mib) throws IOException {
    try (OutputStream out = fs.create(path)) {
      for (int n = 0; n < mib * (Programs.MIB / PIECE_BYTES); n++) {
        out.write(DATA, offset(n), PIECE_BYTES);
      }
    }
  }

  private static void readStream(FileSystem fs, Path path, int mib) throws IOException {
    byte[] piece = new byte[PIECE_BYTES];
    try (InputStream in = fs.open(path)) {
      for (int n = 0; n < mib * (Programs.MIB / PIECE_BYTES); n++) {
        int length = in.readNBytes(piece, 0, PIECE_BYTES);
        Programs.check(Arrays.equals(piece, 0, length, DATA, offset(n), offset(n) + PIECE_BYTES), "wrong bytes");
      }
      Programs.check(in.read() == -1, "the file is too long");
    }
  }

  private static byte[] small(int number) {
    return Arrays.copyOfRange(DATA, offset(number), offset(number) + SMALL_BYTES);
  }

  private static void writeSmall(FileSystem fs, Path directory, int count) throws IOException {
    for (int n = 0; n < count; n++) {
      Path temporary = new Path(directory, "temporary-" + n);
      Programs.write(fs, temporary, small(n));
      Programs.check(fs.rename(temporary, new Path(directory, "part-" + n)), "a rename failed");
    }
  }

  private static void readSmall(FileSystem fs, Path directory, int count) throws IOException {
    for (int n = 0; n < count; n++) {
      Programs.check(Arrays.equals(Programs.read(fs, new Path(directory, "part-" + n)), small(n)), "wrong bytes");
    }
  }

  private static void locate(FileSystem fs, Path directory, int count, boolean inListing) throws IOException {
    var files =
        inListing ? RemoteIterators.toList(fs.listLocatedStatus(directory)) : Arrays.asList(fs.listStatus(directory));
    Programs.check(files.size() == count, "wrong number of files");
    for (FileStatus file : files) {
      BlockLocation[] blocks =
          inListing ? ((LocatedFileStatus) file).getBlockLocations() : fs.getFileBlockLocations(file, 0, file.getLen());
      Programs.check(blocks[0].getHosts().length > 0, "a file has no location");
    }
  }
}
