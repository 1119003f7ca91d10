package io.gfs.hadoop.testing;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.ipc.RemoteException;

/** Makes each call on two file systems, and collects the kinds of mismatch. */
final class Comparison {
  /** One of the file systems, with its open streams. */
  static final class Side {
    final Path base;
    final FileSystem fs;
    final FileContext context;
    Path root;
    FSDataInputStream in;
    FSDataOutputStream out;

    Side(String url) throws IOException {
      base = new Path(url);
      fs = base.getFileSystem(Programs.settings());
      context = FileContext.getFileContext(base.toUri(), fs.getConf());
    }

    Path path(String name) {
      return new Path(root, name);
    }

    String name(FileStatus status) {
      return status.getPath().toString().replace(root + "/", "");
    }

    String describe(FileStatus status) {
      String kind = status.isDirectory() ? "directory" : "file";
      return name(status) + " " + kind + " " + status.getLen() + " " + status.getPermission();
    }

    List<String> describe(FileStatus[] statuses) {
      return statuses == null ? null : Arrays.stream(statuses).map(this::describe).toList();
    }

    Map<String, FileStatus> tree(Path directory) throws IOException {
      Map<String, FileStatus> tree = new TreeMap<>();
      for (FileStatus status : fs.listStatus(directory)) {
        tree.put(name(status), status);
        if (status.isDirectory()) {
          tree.putAll(tree(status.getPath()));
        }
      }
      return tree;
    }
  }

  interface Query {
    Object on(Side side) throws Exception;
  }

  interface Action {
    void on(Side side) throws Exception;

    default Query asQuery() {
      return side -> {
        on(side);
        return "ok";
      };
    }
  }

  /** A result, or the class of an exception. Messages are not compared. */
  private record Outcome(String value, Throwable error) {
    static Outcome of(Query query, Side side) {
      try {
        return new Outcome(String.valueOf(query.on(side)), null);
      } catch (Exception thrown) {
        Throwable error = thrown instanceof ExecutionException ? thrown.getCause() : thrown;
        String name = error instanceof RemoteException remote ? remote.getClassName() : error.getClass().getName();
        return new Outcome(name.replaceFirst("^(java\\.(io|lang)|org\\.apache\\.hadoop(\\.fs)?)\\.", ""), error);
      }
    }

    String kind() {
      return error != null || value.matches("ok|true|false|null|-1|0|\\[]") ? value : "value";
    }

    @Override
    public String toString() {
      return error == null ? value : error.toString().lines().findFirst().orElse("");
    }
  }

  final Side reference;
  final Side subject;
  final Random random;
  /** What the calls work on, for the examples of mismatches. */
  String operands = "";
  int calls;
  int mismatchCount;
  private final Map<String, String> mismatches = new TreeMap<>();
  private final Map<String, Set<String>> outcomes = new TreeMap<>();

  Comparison(Side reference, Side subject, long seed) {
    this.reference = reference;
    this.subject = subject;
    random = new Random(seed);
  }

  /** Returns whether both sides succeeded with the same result. */
  boolean ask(String call, String situation, Query query) {
    calls++;
    Outcome expected = Outcome.of(query, reference);
    Outcome actual = Outcome.of(query, subject);
    outcomes.computeIfAbsent(call + " | " + expected.kind(), key -> new TreeSet<>()).add(situation);
    if (!expected.value.equals(actual.value)) {
      mismatch(String.join(" | ", call, situation, expected.kind(), actual.kind()), expected, actual);
      return false;
    }
    return expected.error == null;
  }

  boolean run(String call, String situation, Action action) {
    return ask(call, situation, action.asQuery());
  }

  /** Prepares or cleans up. This must not fail, and doesn't count as a call. */
  void onBoth(Action action) throws Exception {
    action.on(reference);
    action.on(subject);
  }

  void mismatch(String kind, Object expected, Object actual) {
    mismatchCount++;
    mismatches.putIfAbsent(kind, "call " + calls + " on " + operands + ": expected " + expected + ", got " + actual);
  }

  <T> T pick(List<T> choices) {
    return choices.get(random.nextInt(choices.size()));
  }

  void print() {
    outcomes.forEach((kind, situations) -> System.out.println("outcome\t" + kind + "\t" + String.join("; ",
        situations)));
    mismatches.forEach((kind, example) -> System.out.println("mismatch\t" + kind + "\t" + example));
  }
}
