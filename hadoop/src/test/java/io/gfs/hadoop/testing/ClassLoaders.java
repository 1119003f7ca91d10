package io.gfs.hadoop.testing;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.util.Arrays;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * ClassLoaders JAR URL: loads the connector twice, as Spark does for Hive, and sees that its threads end once it is
 * unused. The jar must not be on the class path.
 */
public final class ClassLoaders {
  private ClassLoaders() {}

  public static void main(String[] arguments) throws Exception {
    URL jar = new File(arguments[0]).toURI().toURL();
    Path path = new Path(arguments[1]);
    Class<?> type = useTwoLoaders(jar, path);
    awaitEndOfThreads();

    // The threads start again, and a stream works on without its file system.
    byte[] bytes = Programs.randomBytes(1, 3 * Programs.MIB);
    Programs.write(open(type, path), path, bytes);
    try (InputStream in = open(type, path).open(path)) {
      System.gc();
      Programs.check(Arrays.equals(in.readAllBytes(), bytes), "wrong bytes");
    }
  }

  private static Class<?> useTwoLoaders(URL jar, Path path) throws Exception {
    byte[] bytes = Programs.randomBytes(0, 1000);
    try (FileSystem first = open(load(jar), path)) {
      try (FileSystem second = open(load(jar), path)) {
        Programs.check(first.getClass() != second.getClass(), "the class was loaded only once");
        Programs.write(second, path, bytes);
      }
      Programs.check(Arrays.equals(Programs.read(first, path), bytes), "wrong bytes");
      Programs.check(hasThreads(), "no thread is named gfs");
      return first.getClass();
    }
  }

  private static void awaitEndOfThreads() throws InterruptedException {
    for (int seconds = 0; hasThreads(); seconds++) {
      Programs.check(seconds < 120, "the connector's threads don't end");
      System.gc();
      Thread.sleep(1000);
    }
  }

  private static boolean hasThreads() {
    return Arrays.stream(new File("/proc/self/task").listFiles()).anyMatch(task -> {
      try {
        return Files.readString(task.toPath().resolve("comm")).startsWith("gfs");
      } catch (IOException ended) {
        return false;
      }
    });
  }

  private static Class<?> load(URL jar) throws Exception {
    return new URLClassLoader(new URL[] {jar}).loadClass("io.gfs.hadoop.GfsFileSystem");
  }

  private static FileSystem open(Class<?> type, Path path) throws Exception {
    FileSystem fs = (FileSystem) type.getConstructor().newInstance();
    fs.initialize(path.toUri(), Programs.settings());
    return fs;
  }
}
