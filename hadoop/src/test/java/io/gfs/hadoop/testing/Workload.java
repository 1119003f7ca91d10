package io.gfs.hadoop.testing;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;

/** Keeps threads busy while a test kills servers. */
final class Workload {
  interface Step {
    void run(int thread, int round) throws Exception;
  }

  private Workload() {}

  /**
   * Repeats the step until the standard input ends. Each line of input is a number, and is answered after so many
   * more steps. A step that throws ends the program.
   */
  static void repeat(int threadCount, Step step) throws Exception {
    Semaphore steps = new Semaphore(0);
    AtomicBoolean stop = new AtomicBoolean();
    List<Thread> threads = new ArrayList<>();
    while (threads.size() < threadCount) {
      int number = threads.size();
      threads.add(new Thread(() -> {
        try {
          for (int round = 0; !stop.get(); round++) {
            step.run(number, round);
            steps.release();
          }
        } catch (Throwable error) {
          error.printStackTrace();
          Runtime.getRuntime().halt(1);
        }
      }));
    }
    threads.forEach(Thread::start);
    for (String line; (line = Programs.INPUT.readLine()) != null; ) {
      steps.drainPermits();
      steps.acquire(Integer.parseInt(line));
      System.out.println("done");
    }
    stop.set(true);
    for (Thread thread : threads) {
      thread.join();
    }
  }
}
