package io.gfs.hadoop.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.security.PrivilegedExceptionAction;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.mapreduce.filecache.ClientDistributedCacheManager;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.util.functional.RemoteIterators;
import org.apache.hadoop.yarn.api.records.LocalResource;
import org.apache.hadoop.yarn.api.records.LocalResourceType;
import org.apache.hadoop.yarn.api.records.LocalResourceVisibility;
import org.apache.hadoop.yarn.api.records.URL;
import org.apache.hadoop.yarn.util.FSDownload;

/**
 * Makes single calls for many tests in one JVM. Each line has, between tabs: a call, a URL, an argument, and
 * settings as NAME=VALUE. The answer is "ok" and the results, or "error" and the exception.
 *
 * <p>The setting test.user, "remote NAME" or "proxy NAME", makes the call with doAs. test.credentials names a file
 * with the credentials of that user.
 *
 * <p>A call that pauses answers early, and goes on at the next line, whatever that says.
 */
public final class Shell {
  private Shell() {}

  public static void main(String[] arguments) throws Exception {
    for (String line; (line = Programs.INPUT.readLine()) != null; ) {
      String[] words = line.split("\t", -1);
      Configuration settings = Programs.settings();
      Arrays.stream(words).skip(3).map(word -> word.split("=", 2)).forEach(pair -> settings.set(pair[0], pair[1]));
      Path path = new Path(words[1]);
      List<String> answer = new ArrayList<>(List.of("ok"));
      try {
        user(settings).doAs((PrivilegedExceptionAction<List<?>>) () -> {
          try (FileSystem fs = FileSystem.newInstance(path.toUri(), settings)) {
            return call(fs, words[0], path, words[2]);
          }
        }).forEach(result -> answer.add(result.toString()));
      } catch (IOException | RuntimeException error) {
        error.printStackTrace();
        answer.clear();
        answer.addAll(List.of("error", error.toString()));
      }
      System.out.println(String.join("\t", answer).replace('\n', ' '));
    }
  }

  private static UserGroupInformation user(Configuration settings) throws IOException {
    String[] words = settings.get("test.user", "").split(" ");
    UserGroupInformation user = switch (words[0]) {
      case "remote" -> UserGroupInformation.createRemoteUser(words[1]);
      case "proxy" -> UserGroupInformation.createProxyUser(words[1], UserGroupInformation.getLoginUser());
      default -> UserGroupInformation.getLoginUser();
    };
    String file = settings.get("test.credentials", "");
    if (!file.isEmpty()) {
      user.addCredentials(Credentials.readTokenStorageFile(new File(file), settings));
    }
    return user;
  }

  private static List<?> call(FileSystem fs, String call, Path path, String argument) throws Exception {
    return switch (call) {
      case "write", "append" -> {
        try (OutputStream out = call.equals("write") ? fs.create(path) : fs.append(path)) {
          out.write(argument.getBytes(UTF_8));
        }
        yield List.of();
      }
      case "replace" -> {
        FileContext.getFileContext(path.toUri(), fs.getConf()).rename(path, new Path(argument), Rename.OVERWRITE);
        yield List.of();
      }
      case "blocks" -> {
        List<String> blocks = new ArrayList<>();
        for (BlockLocation block : fs.getFileBlockLocations(path, Long.parseLong(argument), Integer.MAX_VALUE)) {
          blocks.add(block.getOffset() + " " + block.getLength() + " " + String.join(" ", block.getHosts()));
        }
        yield blocks;
      }
      case "append-while-synced" -> {
        try (var out = fs.create(path)) {
          out.write(1);
          out.hsync();
          fs.append(path).close();
        }
        yield List.of();
      }
      case "append-while-new" -> {
        try (var creator = fs.create(path)) {
          try (var appender = fs.append(path)) {
            appender.write(argument.getBytes(UTF_8));
          }
          creator.write('c');
        }
        yield List.of();
      }
      case "close-under-appender" -> {
        var creator = fs.create(path);
        try (var appender = fs.append(path)) {
          creator.write('c');
          creator.close();
          appender.write(argument.getBytes(UTF_8));
        }
        yield List.of();
      }
      case "halt-after" -> {
        var out = fs.exists(path) ? fs.append(path) : fs.create(path);
        out.write("new".getBytes(UTF_8));
        switch (argument) {
          case "hflush" -> out.hflush();
          case "hsync" -> out.hsync();
          default -> out.close();
        }
        System.out.println("ok");
        Runtime.getRuntime().halt(0);
        yield List.of();
      }
      case "write-with-pause" -> {
        try (var out = fs.create(path)) {
          if (!argument.isEmpty()) {
            out.write(argument.getBytes(UTF_8));
            out.hsync();
          }
          pause("ok");
          // Too much to be stored in one step, which would need no lock.
          out.write("x".repeat(Programs.MIB).getBytes(UTF_8));
        }
        yield List.of();
      }
      case "read-with-pauses" -> {
        try (var in = fs.open(path)) {
          String start = new String(in.readNBytes(Integer.parseInt(argument)), UTF_8);
          pause("ok");
          try {
            pause("ok\t" + in.read(new byte[4096]));
          } catch (IOException error) {
            pause("ok\tfailed");
          }
          yield List.of(start + new String(in.readAllBytes(), UTF_8));
        }
      }
      case "write-dated" -> {
        Programs.write(fs, path, new byte[3 * Programs.MIB]);
        fs.setTimes(path, Long.parseLong(argument), -1);
        yield List.of();
      }
      case "delegate" -> {
        Credentials credentials = new Credentials();
        List<?> tokens = List.of(fs.addDelegationTokens("yarn", credentials));
        Programs.check(fs.addDelegationTokens("yarn", credentials).length == 0, "a token was added twice");
        try (var out = new DataOutputStream(new FileOutputStream(argument))) {
          credentials.writeTokenStorageToStream(out);
        }
        yield tokens;
      }
      case "delegate-for" -> UserGroupInformation.createProxyUser(argument, UserGroupInformation.getLoginUser())
          .doAs((PrivilegedExceptionAction<List<?>>) () -> List.of(fs.addDelegationTokens("yarn", null)));
      case "localize" -> localize(fs, path, argument);
      case "command" -> command(fs.getConf(), argument + " " + path);
      case "status" -> {
        FileStatus status = fs.getFileStatus(path);
        yield List.of(status.getOwner(), status.getGroup(), status.getPermission());
      }
      case "read-listed" -> {
        for (FileStatus entry : fs.listStatus(path)) {
          if (!entry.isDirectory() && entry.getLen() > 0) {
            Programs.read(fs, entry.getPath());
          }
        }
        yield List.of();
      }
      case "context-files" -> describe(
          RemoteIterators.toList(FileContext.getFileContext(path.toUri(), fs.getConf()).util().listFiles(path, true)));
      case "delete-alone" -> List.of(fs.delete(path, false));
      case "modified" -> List.of(fs.getFileStatus(path).getModificationTime());
      case "read" -> List.of(new String(Programs.read(fs, path), UTF_8));
      case "exists" -> List.of(fs.exists(path));
      case "rename" -> List.of(fs.rename(path, new Path(argument)));
      case "delete" -> List.of(fs.delete(path, true));
      case "replicate" -> List.of(fs.setReplication(path, Short.parseShort(argument)));
      case "replication" -> List.of(fs.getFileStatus(path).getReplication());
      case "list" -> describe(List.of(fs.listStatus(path)));
      case "files" -> describe(RemoteIterators.toList(fs.listFiles(path, true)));
      default -> throw new AssertionError("unknown call " + call);
    };
  }

  private static void pause(String answer) throws IOException {
    System.out.println(answer);
    Programs.INPUT.readLine();
  }

  /** `hadoop fs`: its status and its output. */
  private static List<?> command(Configuration settings, String line) throws Exception {
    // Hadoop's cache would return the file system of an earlier call, with other settings.
    settings.setBoolean("fs.gfs.impl.disable.cache", true);
    ByteArrayOutputStream output = new ByteArrayOutputStream();
    PrintStream out = System.out;
    PrintStream err = System.err;
    System.setOut(new PrintStream(output, true, UTF_8));
    System.setErr(System.out);
    try {
      return List.of(new FsShell(settings).run(line.split(" ")), output.toString(UTF_8).strip());
    } finally {
      System.setOut(out);
      System.setErr(err);
    }
  }

  /** Submits a cached file as MapReduce does, and fetches it as a NodeManager does. Returns its visibility and text. */
  private static List<?> localize(FileSystem fs, Path path, String directory) throws Exception {
    Configuration settings = fs.getConf();
    settings.set("mapreduce.job.cache.files", path.toString());
    ClientDistributedCacheManager.determineTimestampsAndCacheVisibilities(settings);
    FileStatus file = fs.getFileStatus(path);
    LocalResource resource = LocalResource.newInstance(URL.fromPath(path), LocalResourceType.FILE,
        LocalResourceVisibility.PRIVATE, file.getLen(), file.getModificationTime());
    Path copy = new FSDownload(FileContext.getLocalFSFileContext(), UserGroupInformation.getCurrentUser(), settings,
        new Path(directory), resource).call();
    boolean isPublic = settings.getBoolean("mapreduce.job.cache.files.visibilities", true);
    return List.of(isPublic ? "public" : "private", Files.readString(new File(copy.toUri().getPath()).toPath()).strip());
  }

  private static List<String> describe(List<? extends FileStatus> statuses) throws IOException {
    List<String> lines = new ArrayList<>();
    for (FileStatus one : statuses) {
      lines.add(one.getPath().getName() + (one.isSymlink() ? " -> " + one.getSymlink().toUri().getPath()
          : one.isDirectory() ? "/" : " " + one.getLen()));
    }
    return lines.stream().sorted().toList();
  }
}
