package io.gfs.hadoop.testing;

import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.Arrays;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** ClassLoaders JAR URL: loads the connector twice, as Spark does for Hive. The jar must not be on the class path. */
public final class ClassLoaders {
  private ClassLoaders() {}

  public static void main(String[] arguments) throws Exception {
    URL jar = new File(arguments[0]).toURI().toURL();
    Path path = new Path(arguments[1]);
    byte[] bytes = Programs.randomBytes(0, 1000);
    try (FileSystem first = load(jar, path)) {
      try (FileSystem second = load(jar, path)) {
        Programs.check(first.getClass() != second.getClass(), "the class was loaded only once");
        Programs.write(second, path, bytes);
      }
      Programs.check(Arrays.equals(Programs.read(first, path), bytes), "wrong bytes");
    }
  }

  private static FileSystem load(URL jar, Path path) throws Exception {
    Class<?> type = new URLClassLoader(new URL[] {jar}).loadClass("io.gfs.hadoop.GfsFileSystem");
    FileSystem fs = (FileSystem) type.getConstructor().newInstance();
    fs.initialize(path.toUri(), Programs.settings());
    return fs;
  }
}
