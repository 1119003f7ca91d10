package io.gfs.hadoop.testing;

import java.io.IOException;
import java.util.Arrays;
import java.util.concurrent.FutureTask;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Interrupts URL: interrupts calls while the test has paused the servers, and prints how each call ends. */
public final class Interrupts {
  private interface Call {
    void run() throws IOException;
  }

  private Interrupts() {}

  public static void main(String[] arguments) throws Exception {
    Path path = new Path(arguments[0]);
    FileSystem fs = path.getFileSystem(Programs.settings());
    byte[] bytes = Programs.randomBytes(0, 4 * Programs.MIB);
    Programs.write(fs, path, bytes);
    FSDataInputStream in = fs.open(path);
    FSDataOutputStream out = fs.create(path.suffix(".new"));
    System.out.println("ready");

    Programs.INPUT.readLine();
    System.out.println(interrupted(() -> fs.mkdirs(path.suffix(".directory"))));
    System.out.println(interrupted(() -> in.readFully(0, new byte[bytes.length])));
    System.out.println(interrupted(() -> {
      out.write(bytes);
      out.hsync();
    }));

    Programs.INPUT.readLine();
    System.out.println(outcome(out::close));
    Programs.check(Arrays.equals(in.readAllBytes(), bytes), "wrong bytes after an interrupt");
  }

  private static String interrupted(Call call) throws Exception {
    FutureTask<String> task = new FutureTask<>(() -> outcome(call));
    Thread thread = new Thread(task);
    thread.start();
    thread.join(300);
    thread.interrupt();
    return task.get();
  }

  private static String outcome(Call call) {
    try {
      call.run();
      return "ok";
    } catch (IOException error) {
      return error.getClass().getSimpleName();
    }
  }
}
