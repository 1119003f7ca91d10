package io.gfs.hadoop.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.OutputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.util.functional.RemoteIterators;

/**
 * Makes single calls for many tests in one JVM. Each line has, between tabs: a call, a URL, an argument, and
 * settings as NAME=VALUE. The answer is "ok" and the results, or "error" and the exception.
 */
public final class Shell {
  private Shell() {}

  public static void main(String[] arguments) throws IOException {
    for (String line; (line = Programs.INPUT.readLine()) != null; ) {
      String[] words = line.split("\t", -1);
      Configuration settings = Programs.settings();
      Arrays.stream(words).skip(3).map(word -> word.split("=", 2)).forEach(pair -> settings.set(pair[0], pair[1]));
      Path path = new Path(words[1]);
      List<String> answer = new ArrayList<>(List.of("ok"));
      try (FileSystem fs = FileSystem.newInstance(path.toUri(), settings)) {
        call(fs, words[0], path, words[2]).forEach(result -> answer.add(result.toString()));
      } catch (IOException | RuntimeException error) {
        error.printStackTrace();
        answer.clear();
        answer.addAll(List.of("error", error.toString()));
      }
      System.out.println(String.join("\t", answer).replace('\n', ' '));
    }
  }

  private static List<?> call(FileSystem fs, String call, Path path, String argument) throws IOException {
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
      case "write-dated" -> {
        Programs.write(fs, path, new byte[3 * Programs.MIB]);
        fs.setTimes(path, Long.parseLong(argument), -1);
        yield List.of();
      }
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

  private static List<String> describe(List<? extends FileStatus> statuses) {
    return statuses.stream().map(one -> one.getPath().getName() + (one.isDirectory()
        ? "/" : " " + one.getLen())).sorted().toList();
  }
}
