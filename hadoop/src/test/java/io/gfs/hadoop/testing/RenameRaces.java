package io.gfs.hadoop.testing;

import java.util.Arrays;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** RenameRaces URL: pairs of threads rename their files to one name, as Iceberg and Delta do to commit. */
public final class RenameRaces {
  private static final int PARALLEL_RACES = 4;

  private final FileSystem fs;
  private final FileContext context;
  private final ExecutorService rivals = Executors.newCachedThreadPool();

  private RenameRaces(Path base) throws Exception {
    fs = base.getFileSystem(Programs.settings());
    context = FileContext.getFileContext(base.toUri(), fs.getConf());
  }

  public static void main(String[] arguments) throws Exception {
    Path base = new Path(arguments[0]);
    RenameRaces races = new RenameRaces(base);
    Workload.repeat(PARALLEL_RACES, (thread, round) -> races.race(new Path(base, thread + "-" + round),
        round % 2 == 0));
    races.rivals.shutdown();
  }

  private void race(Path target, boolean byContext) throws Exception {
    CyclicBarrier start = new CyclicBarrier(2);
    Path first = target.suffix(".0");
    Path second = target.suffix(".1");
    Programs.write(fs, first, new byte[] {0});
    Programs.write(fs, second, new byte[] {1});
    Future<Boolean> rival = rivals.submit(() -> wins(second, target, start, byContext));
    boolean firstWon = wins(first, target, start, byContext);
    Programs.check(firstWon != rival.get(), target + (firstWon ? " has two winners" : " has no winner"));
    byte[] expected = {(byte) (firstWon ? 0 : 1)};
    Programs.check(Arrays.equals(Programs.read(fs, target), expected), target + " is not the winner's file");
    Programs.check(fs.exists(first) != firstWon && fs.exists(second) == firstWon,
        target + ": only the loser's file must stay");
  }

  private boolean wins(Path source, Path target, CyclicBarrier start, boolean byContext) throws Exception {
    start.await();
    if (!byContext) {
      return fs.rename(source, target);
    }
    try {
      context.rename(source, target);
      return true;
    } catch (FileAlreadyExistsException lost) {
      return false;
    }
  }
}
