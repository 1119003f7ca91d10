package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.XAttrSetFlag;

/** The extended attributes of one entry. As on HDFS, only a missing entry is a FileNotFoundException. */
final class ExtendedAttributes {
  private final Namespace namespace;
  private final Path path;

  ExtendedAttributes(Namespace namespace, Path path) {
    this.namespace = namespace;
    this.path = path;
  }

  Map<String, byte[]> all() throws IOException {
    Message reply = namespace.connection.callOnExisting("extended", path);
    Map<String, byte[]> all = new TreeMap<>();
    for (int left = reply.count(); left > 0; left--) {
      all.put(reply.text(), reply.bytes());
    }
    // These belong to gfs itself, and distcp must not copy them.
    all.keySet().removeIf(name -> name.startsWith("trusted.gfs."));
    return all;
  }

  Map<String, byte[]> some(List<String> names) throws IOException {
    List<String> wanted = new ArrayList<>(names);
    wanted.replaceAll(ExtendedAttributes::normalize);
    Map<String, byte[]> found = all();
    found.keySet().retainAll(wanted);
    wanted.removeAll(found.keySet());
    if (!wanted.isEmpty()) {
      throw new IOException(path + " has no attribute " + wanted.get(0));
    }
    return found;
  }

  void set(String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    if (flags == null || flags.isEmpty()) {
      throw new HadoopIllegalArgumentException("setting an attribute needs the flag CREATE or REPLACE");
    }
    change("setExtended", normalize(name), value == null ? new byte[0] : value,
        flags.contains(XAttrSetFlag.CREATE), flags.contains(XAttrSetFlag.REPLACE));
  }

  void remove(String name) throws IOException {
    change("removeExtended", normalize(name));
  }

  private void change(String method, Object... arguments) throws IOException {
    try {
      namespace.connection.callOnExisting(method, path, arguments);
    } catch (FileNotFoundException | FileAlreadyExistsException refused) {
      namespace.status(path);
      throw new IOException(refused.getMessage());
    }
  }

  private static String normalize(String name) {
    if (!name.matches("(?is)(user|trusted|security|system|raw)\\..+")) {
      throw new HadoopIllegalArgumentException("the attribute " + name + " has no namespace: write user.NAME");
    }
    int dot = name.indexOf('.');
    return name.substring(0, dot).toLowerCase(Locale.ROOT) + name.substring(dot);
  }
}
