package io.gfs.hadoop;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Locale;

/** Loads the native library from the jar. Each class loader needs a copy of its own. */
final class NativeLibrary {
  private static boolean isLoaded;

  private NativeLibrary() {}

  static synchronized void load(String directory) throws IOException {
    if (isLoaded) {
      return;
    }
    // The version is in the name, because another release's jar may be on the class path too.
    String name = "libgfs_hadoop-" + Release.VERSION + "-" + platform() + ".so";
    try (InputStream library = NativeLibrary.class.getResourceAsStream(name)) {
      if (library == null) {
        throw new IOException("the gfs jar has no library for " + platform()
            + ": gfs runs on Linux, and `make hadoop` builds the jar for the machine that it runs on");
      }
      unpackAndLoad(library, directory, name);
    }
    String version = Handle.LIBRARY.call("version").text();
    if (!version.equals(Release.VERSION)) {
      throw new IOException("the gfs jar of release " + Release.VERSION + " has the library of " + version
          + ": build it again with `make hadoop`");
    }
    isLoaded = true;
  }

  private static String platform() {
    String processor = System.getProperty("os.arch").replace("amd64", "x86_64");
    return System.getProperty("os.name").toLowerCase(Locale.ROOT) + "-" + processor;
  }

  @SuppressWarnings("restricted")
  private static void unpackAndLoad(InputStream library, String directory, String name) throws IOException {
    try {
      // Only this user may enter the new directory.
      java.nio.file.Path copy = Files.createTempDirectory(Paths.get(directory), "gfs-").resolve(name);
      try {
        Files.copy(library, copy);
        System.load(copy.toAbsolutePath().toString());
      } finally {
        Files.deleteIfExists(copy);
        Files.delete(copy.getParent());
      }
    } catch (IOException | UnsatisfiedLinkError error) {
      String advice = String.valueOf(error.getMessage()).contains("GLIBC")
          ? "build the jar on this system with `make hadoop`"
          : "set fs.gfs.library.dir to a writable directory that is not mounted with noexec";
      throw new IOException("can't load the gfs library in " + directory + " (" + error + "): " + advice, error);
    }
  }
}
