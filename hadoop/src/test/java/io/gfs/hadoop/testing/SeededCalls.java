package io.gfs.hadoop.testing;

import io.gfs.hadoop.testing.Comparison.Action;
import io.gfs.hadoop.testing.Comparison.Query;
import io.gfs.hadoop.testing.Comparison.Side;
import java.io.IOException;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.LeaseRecoverable;
import org.apache.hadoop.fs.Options.CreateOpts;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.io.IOUtils;

/**
 * SeededCalls REFERENCE SUBJECT SEED CALLS: makes the same random calls below two URLs, and prints each kind of
 * mismatch. The trees are compared after each change. If they differ, both sides go on in a new directory.
 */
public final class SeededCalls {
  // The last two have another order in UTF-8 than in UTF-16, and JNI has its own encoding for the last.
  private static final List<String> NAMES = List.of("a", "ab", "_b.c", ".d", "e f%20+#", "größe", "Ａ日本", "😀");
  private static final List<String> PATTERNS =
      List.of("*", "*/*", "a*", "{a,größe}", "?", "[a-e]*/a", "none", "none*", "[");
  private static final int CALLS_PER_DIRECTORY = 400;
  private static final long BLOCK_BYTES = 512 << 10;

  private final Comparison both;
  private final Random random;
  private final StreamCalls streams;
  private Map<String, FileStatus> tree;
  /** The last call that may have changed the tree, or null if the trees were compared after it. */
  private String change;
  private boolean agreed;
  /** HDFS waits for a heartbeat if a file is truncated inside a block. */
  private int slowTruncationsLeft = 6;

  private SeededCalls(Comparison both) {
    this.both = both;
    random = both.random;
    streams = new StreamCalls(both);
  }

  public static void main(String[] arguments) throws Exception {
    Comparison both = new Comparison(new Side(arguments[0]), new Side(arguments[1]), Long.parseLong(arguments[2]));
    SeededCalls calls = new SeededCalls(both);
    try {
      while (both.calls < Integer.parseInt(arguments[3])) {
        calls.runInNewDirectory();
      }
    } finally {
      both.print();
    }
  }

  private void runInNewDirectory() throws Exception {
    int first = both.calls;
    byte[] bytes = Programs.randomBytes(first, random.nextInt(3 * Programs.MIB));
    both.onBoth(side -> {
      side.root = side.fs.makeQualified(new Path(side.base, "from-" + first));
      side.fs.mkdirs(side.path("größe"));
      Programs.write(side.fs, side.path("a/ab"), bytes);
    });
    tree = both.reference.tree(both.reference.root);
    do {
      String name = name();
      both.operands = name;
      switch (random.nextInt(16)) {
        case 0, 1 -> write(name);
        case 2, 3 -> read(name);
        case 4, 5, 6, 7 -> rename(name, random.nextInt(8) == 0 ? child(name) : name());
        case 8, 9, 10 -> modify(name);
        case 11 -> useAttributes(name);
        default -> look(name);
      }
      both.onBoth(side -> {
        IOUtils.closeStreams(side.in, side.out);
        side.in = null;
        side.out = null;
      });
    } while ((change == null || compareTrees()) && both.calls < first + CALLS_PER_DIRECTORY);
  }

  private boolean compareTrees() throws IOException {
    tree = both.reference.tree(both.reference.root);
    List<String> expected = tree.values().stream().map(both.reference::describe).toList();
    List<String> actual = both.subject.tree(both.subject.root).values().stream().map(both.subject::describe).toList();
    if (agreed && !expected.equals(actual)) {
      both.mismatch(change + " | tree | tree", without(expected, actual), without(actual, expected));
    }
    change = null;
    return expected.equals(actual);
  }

  private static List<String> without(List<String> all, List<String> unwanted) {
    return all.stream().filter(entry -> !unwanted.contains(entry)).toList();
  }

  private String child(String name) {
    return name + "/" + both.pick(NAMES);
  }

  private String name() {
    List<String> files = tree.keySet().stream().filter(name -> tree.get(name).isFile()).toList();
    String existing = both.pick(tree.isEmpty() ? NAMES : List.copyOf(tree.keySet()));
    return switch (random.nextInt(10)) {
      case 0 -> both.pick(NAMES);
      case 1, 2 -> child(existing);
      case 3 -> child(child(existing));
      case 4, 5, 6 -> files.isEmpty() ? existing : both.pick(files);
      default -> existing;
    };
  }

  private String kind(String name) {
    if (tree.containsKey(name)) {
      boolean full = tree.keySet().stream().anyMatch(other -> other.startsWith(name + "/"));
      return tree.get(name).isFile() ? "file" : full ? "directory" : "empty directory";
    }
    return switch (name.contains("/") ? kind(name.substring(0, name.lastIndexOf('/'))) : "directory") {
      case "file" -> "below file";
      case "below file", "far below file" -> "far below file";
      case "missing", "no parent" -> "no parent";
      default -> "missing";
    };
  }

  private FsPermission mode() {
    return new FsPermission(both.pick(List.of("777", "755", "700", "640", "444", "1777")));
  }

  private boolean askChange(String call, String situation, Query query) {
    int before = both.mismatchCount;
    boolean succeeded = both.ask(call, situation, query);
    agreed = both.mismatchCount == before;
    change = call + " | " + situation;
    return succeeded;
  }

  private boolean runChange(String call, String situation, Action action) {
    return askChange(call, situation, action.asQuery());
  }

  private void write(String name) {
    boolean flag = random.nextBoolean();
    FsPermission mode = mode();
    String kind = kind(name);
    EnumSet<CreateFlag> flags = both.pick(List.of(
        EnumSet.of(CreateFlag.CREATE), EnumSet.of(CreateFlag.OVERWRITE), EnumSet.of(CreateFlag.APPEND),
        EnumSet.of(CreateFlag.CREATE, CreateFlag.OVERWRITE), EnumSet.of(CreateFlag.CREATE, CreateFlag.APPEND)));
    boolean opened = switch (random.nextInt(6)) {
      case 0 -> runChange("create(overwrite=" + flag + ")", kind,
          side -> side.out = side.fs.create(side.path(name), flag));
      case 1 -> runChange("create(mode, overwrite=" + flag + ")", kind,
          side -> side.out = side.fs.create(side.path(name), mode, flag, 4096, (short) 1, BLOCK_BYTES, null));
      case 2 -> runChange("createNonRecursive(overwrite=" + flag + ")", kind,
          side -> side.out = side.fs.createNonRecursive(side.path(name), flag, 4096, (short) 1, BLOCK_BYTES, null));
      case 3 -> runChange("append", kind, side -> side.out = side.fs.append(side.path(name)));
      default -> runChange("context.create(" + flags + ", parents=" + flag + ")", kind,
          side -> side.out = side.context.create(
          side.path(name), flags, CreateOpts.perms(mode),
              flag ? CreateOpts.createParent() : CreateOpts.donotCreateParent()));
    };
    if (opened) {
      streams.write(name);
    }
  }

  private void read(String name) throws Exception {
    boolean opened = switch (random.nextInt(3)) {
      case 0 -> both.run("open", kind(name), side -> side.in = side.fs.open(side.path(name)));
      case 1 -> both.run("openFile", kind(name), side -> side.in = side.fs.openFile(side.path(name)).build().get());
      default -> both.run("context.open", kind(name), side -> side.in = side.context.open(side.path(name)));
    };
    if (opened) {
      streams.read(name, tree.get(name).getLen());
    }
  }

  private void rename(String from, String to) {
    both.operands = from + " and " + to;
    String inside = to + "/" + new Path(from).getName();
    String target = to.equals(from) ? "itself"
        : inside.equals(from) ? "its parent"
        : to.startsWith(from + "/") ? kind(to) + " in itself"
        : tree.containsKey(inside) ? "directory with that name" : kind(to);
    String situation = kind(from) + " -> " + target;
    if (random.nextInt(3) == 0) {
      askChange("rename", situation, side -> side.fs.rename(side.path(from), side.path(to)));
    } else {
      Rename option = both.pick(List.of(Rename.NONE, Rename.OVERWRITE));
      runChange("context.rename(" + option + ")", situation,
          side -> side.context.rename(side.path(from), side.path(to), option));
    }
  }

  private void modify(String name) {
    boolean flag = random.nextBoolean();
    FsPermission mode = mode();
    long time = flag ? random.nextLong(1, 2_000_000_000_000L) : -1;
    String kind = kind(name);
    switch (random.nextInt(10)) {
      case 0 -> askChange("delete(recursive=" + flag + ")", kind, side -> side.fs.delete(side.path(name), flag));
      case 1 -> askChange("context.delete(recursive=" + flag + ")", kind,
          side -> side.context.delete(side.path(name), flag));
      case 2 -> askChange("mkdirs", kind, side -> side.fs.mkdirs(side.path(name)));
      case 3 -> askChange("mkdirs(mode)", kind, side -> side.fs.mkdirs(side.path(name), mode));
      case 4 -> runChange("context.mkdir(parents=" + flag + ")", kind,
          side -> side.context.mkdir(side.path(name), mode, flag));
      case 5 -> runChange("setPermission", kind, side -> side.fs.setPermission(side.path(name), mode));
      case 6 -> both.ask("setTimes", kind, side -> {
        side.fs.setTimes(side.path(name), 1234, 5678);
        side.context.setTimes(side.path(name), time, -1);
        return side.fs.getFileStatus(side.path(name)).getModificationTime();
      });
      case 7 -> both.ask("setReplication", kind, side -> side.fs.setReplication(side.path(name), (short) 1));
      default -> truncate(name);
    }
  }

  private void truncate(String name) {
    long length = tree.containsKey(name) ? tree.get(name).getLen() : 0;
    long block = length == 0 ? 1 : tree.get(name).getBlockSize();
    long wanted = length > 1 && slowTruncationsLeft-- > 0
        ? random.nextLong(1, length)
        : both.pick(List.of(-1L, 0L, length / block * block, length, length + 1));
    String how = wanted < 0 ? "negative" : wanted > length ? "longer" : wanted == length ? "same" : "shorter";
    askChange("truncate(" + how + ")", kind(name), side -> {
      Path path = side.path(name);
      if (!side.fs.truncate(path, wanted)) {
        while (!((LeaseRecoverable) side.fs).isFileClosed(path)) {
          Thread.sleep(20);
        }
      }
      return StreamCalls.digest(Programs.read(side.fs, path));
    });
  }

  private void useAttributes(String name) throws Exception {
    boolean exists = tree.containsKey(name);
    int before = both.mismatchCount;
    for (int left = exists ? 5 : 1; left > 0 && both.mismatchCount == before; left--) {
      String key = both.pick(List.of("user.a", "user.a", "user.a", "user.ü😀", "user.ü😀", "plain"));
      byte[] value = Programs.randomBytes(random.nextLong(), both.pick(List.of(0, 1, 100)));
      boolean isSet = exists && both.reference.fs.listXAttrs(both.reference.path(name)).contains(key);
      String state = key.equals("plain") ? "no prefix" : !exists ? kind(name) : isSet ? "set" : "unset";
      XAttrSetFlag flag = both.pick(List.of(XAttrSetFlag.values()));
      switch (random.nextInt(8)) {
        case 0 -> both.run("setXAttr", state, side -> side.fs.setXAttr(side.path(name), key, value));
        case 1 -> both.run("context.setXAttr", state, side -> side.context.setXAttr(side.path(name), key, value));
        case 2 -> both.run("setXAttr(" + flag + ")", state,
            side -> side.fs.setXAttr(side.path(name), key, value, EnumSet.of(flag)));
        case 3 -> both.run("removeXAttr", state, side -> side.fs.removeXAttr(side.path(name), key));
        case 4 -> both.ask("getXAttr", state, side -> StreamCalls.digest(side.fs.getXAttr(side.path(name), key)));
        case 5 -> both.ask("getXAttrs(names)", state,
            side -> digests(side.fs.getXAttrs(side.path(name), List.of(key))));
        case 6 -> both.ask("getXAttrs", kind(name), side -> digests(side.fs.getXAttrs(side.path(name))));
        default -> both.ask("listXAttrs", kind(name), side -> new TreeSet<>(side.fs.listXAttrs(side.path(name))));
      }
    }
    if (exists && both.mismatchCount != before) {
      both.onBoth(side -> {
        for (String key : side.fs.listXAttrs(side.path(name))) {
          side.fs.removeXAttr(side.path(name), key);
        }
      });
    }
  }

  private static Map<String, String> digests(Map<String, byte[]> values) {
    Map<String, String> digests = new TreeMap<>();
    values.forEach((key, value) -> digests.put(key, StreamCalls.digest(value)));
    return digests;
  }

  private void look(String name) {
    String kind = kind(name);
    String pattern = both.pick(PATTERNS);
    boolean deep = random.nextBoolean();
    switch (random.nextInt(12)) {
      case 0 -> both.ask("getFileStatus", kind, side -> side.describe(side.fs.getFileStatus(side.path(name))));
      case 1 -> both.ask("context.getFileStatus", kind,
          side -> side.describe(side.context.getFileStatus(side.path(name))));
      case 2 -> both.ask("exists", kind, side -> side.fs.exists(side.path(name)));
      case 3 -> both.ask("listStatus", kind,
          side -> side.describe(side.fs.listStatus(side.path(name))).stream().sorted().toList());
      case 4 -> both.ask("listStatusIterator", kind, side -> sorted(side, side.fs.listStatusIterator(side.path(name))));
      case 5 -> both.ask("listLocatedStatus", kind, side -> sorted(side, side.fs.listLocatedStatus(side.path(name))));
      case 6 -> both.ask("listFiles", kind, side -> sorted(side, side.fs.listFiles(side.path(name), deep)));
      case 7 -> both.ask("context.listStatus", kind, side -> sorted(side, side.context.listStatus(side.path(name))));
      case 8 -> both.ask("globStatus", pattern,
          side -> side.describe(side.fs.globStatus(side.path(deep ? name + "/" + pattern : pattern))));
      case 9 -> both.ask("getOwner", kind, side -> side.fs.getFileStatus(side.path(name)).getOwner());
      case 10 -> both.ask("getFileBlockLocations", kind,
          side -> List.of(side.fs.getFileBlockLocations(side.path(name), 0, 1L << 40))
          .stream().mapToLong(block -> block.getLength()).sum());
      default -> both.ask("getContentSummary", kind, side -> {
        ContentSummary summary = side.fs.getContentSummary(side.path(name));
        return List.of(summary.getLength(), summary.getFileCount(), summary.getDirectoryCount());
      });
    }
  }

  private static List<String> sorted(Side side, RemoteIterator<? extends FileStatus> statuses) throws IOException {
    List<String> entries = new ArrayList<>();
    while (statuses.hasNext()) {
      entries.add(side.describe(statuses.next()));
    }
    entries.sort(null);
    return entries;
  }
}
