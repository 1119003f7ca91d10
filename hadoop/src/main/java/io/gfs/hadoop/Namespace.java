package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.util.Optional;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIOException;
import org.apache.hadoop.fs.PathIsDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;

/**
 * The calls on names, with the results and exceptions of HDFS. Paths are absolute.
 *
 * <p>A change is tried first, so that the masters decide each race. Lookups only explain a refusal.
 */
final class Namespace {
  /** The mode of the parents that the masters make. */
  private static final int PARENT_MODE = 0755;
  private static final int OWNER_WRITES_AND_ENTERS = 0300;

  final Connection connection;
  final Locations locations;
  /** Hadoop's name for the user. */
  final String user;

  Namespace(Connection connection, Locations locations, String user) {
    this.connection = connection;
    this.locations = locations;
    this.user = user;
  }

  /** Unlike new Path(directory, name), this takes a name with a colon. */
  static Path child(Path directory, String name) {
    URI uri = directory.toUri();
    return new Path(uri.getScheme(), uri.getAuthority(), uri.getPath() + "/" + name);
  }

  FileStatus status(Path path) throws IOException {
    return decodeStatus(path, connection.callOnExisting("status", path));
  }

  FileStatus decodeStatus(Path path, Message reply) {
    boolean isDirectory = reply.flag();
    long length = reply.number();
    int replication = reply.count();
    long modifiedMs = reply.number();
    long accessedMs = reply.number();
    FsPermission mode = new FsPermission((short) reply.number());
    String owner = connection.identity.ownerName(reply.number(), user);
    String group = connection.identity.groupName(reply.number(), user);
    long blockBytes = isDirectory ? 0 : connection.chunkBytes;
    return new FileStatus(
        length, isDirectory, replication, blockBytes, modifiedMs, accessedMs, mode, owner, group, path);
  }

  Optional<FileStatus> find(Path path) throws IOException {
    try {
      return Optional.of(status(path));
    } catch (FileNotFoundException missing) {
      return Optional.empty();
    }
  }

  private boolean isDirectory(Path path) throws IOException {
    return find(path).filter(FileStatus::isDirectory).isPresent();
  }

  /** An existing directory is no error, and keeps its mode. */
  void makeDirectory(Path path, int mode, boolean withParents) throws IOException {
    // Most calls find the directory. A lookup is cheaper than a change, and needs no right to write.
    if (isDirectory(path)) {
      return;
    }
    int parentMode = mode | OWNER_WRITES_AND_ENTERS;
    boolean inOneStep = withParents && parentMode == PARENT_MODE;
    if (withParents && !inOneStep) {
      makeParents(path, parentMode);
    }
    try {
      connection.call("makeDirectory", path, mode, inOneStep);
    } catch (FileAlreadyExistsException taken) {
      if (find(path).orElseThrow(() -> belowFile(path)).isFile()) {
        throw taken;
      }
    }
  }

  /** As on HDFS, they get the mode of the nearest directory that exists. */
  void makeParentsOfFile(Path file) throws IOException {
    for (Path above = file.getParent(); above != null; above = above.getParent()) {
      Optional<FileStatus> found = find(above);
      if (found.isPresent()) {
        makeParents(file, found.get().getPermission().toShort() & 0777);
        return;
      }
    }
  }

  private void makeParents(Path path, int mode) throws IOException {
    try {
      makeDirectory(path.getParent(), mode | OWNER_WRITES_AND_ENTERS, true);
    } catch (FileAlreadyExistsException file) {
      throw belowFile(path);
    }
  }

  private static IOException belowFile(Path path) {
    return new ParentNotDirectoryException(path + ": a part of the path is not a directory");
  }

  /** The rename of FileSystem. It moves into an existing directory, and never replaces. */
  boolean move(Path source, Path target) throws IOException {
    if (isSame(source, target)) {
      return find(source).filter(FileStatus::isFile).isPresent();
    }
    if (source.isRoot() || isBelow(target, source)) {
      return false;
    }
    try {
      if (!target.isRoot() && tryRename(source, target)) {
        return true;
      }
    } catch (AccessControlException denied) {
      // Moving into a directory needs no rights on its parent.
      if (!isDirectory(target)) {
        throw denied;
      }
    }
    Path inside = child(target, source.getName());
    return isSame(source, inside) ? find(source).isPresent() : isDirectory(target) && tryRename(source, inside);
  }

  /** Callers often ignore false. So all other refusals, such as a quota or another volume, are exceptions. */
  private boolean tryRename(Path source, Path target) throws IOException {
    try {
      connection.call("rename", source, Connection.text(target), false);
      return true;
    } catch (FileNotFoundException | FileAlreadyExistsException | ParentNotDirectoryException refused) {
      return false;
    }
  }

  /** The rename of FileContext, in one step. The loser of a race gets a FileAlreadyExistsException. */
  void rename(Path source, Path target, boolean overwrite) throws IOException {
    String refusal = "can't rename " + source + " to " + target + ": ";
    if (source.isRoot() || target.isRoot() || isBelow(target, source)) {
      status(source);
      throw new IOException(refusal + "one contains the other");
    }
    if (isSame(source, target)) {
      status(source);
      throw new FileAlreadyExistsException(refusal + "they are the same");
    }
    try {
      connection.call("rename", source, Connection.text(target), overwrite);
    } catch (PathIsNotEmptyDirectoryException | PathIsDirectoryException | FileAlreadyExistsException
        | ParentNotDirectoryException refused) {
      boolean movesDirectory = status(source).isDirectory();
      if (find(target).filter(found -> found.isDirectory() != movesDirectory).isPresent()) {
        throw new IOException(refusal + "one is a file, and the other a directory");
      }
      throw refused instanceof PathIOException ? new IOException(refusal + "the target is not empty") : refused;
    }
  }

  private static boolean isSame(Path one, Path other) {
    return Connection.text(one).equals(Connection.text(other));
  }

  private static boolean isBelow(Path path, Path directory) {
    return Connection.text(path).startsWith(Connection.text(directory) + "/");
  }

  boolean delete(Path path, boolean recursive) throws IOException {
    if (path.isRoot()) {
      return false;
    }
    try {
      connection.callOnExisting("remove", path, recursive);
      return true;
    } catch (FileNotFoundException missing) {
      return false;
    } catch (PathIsNotEmptyDirectoryException notEmpty) {
      // This class takes a path, and has its own message.
      throw new PathIsNotEmptyDirectoryException(path.toString());
    } catch (AccessControlException denied) {
      if (!recursive || !isSharedTree(path)) {
        throw denied;
      }
      for (Listing entries = new Listing(this, path); entries.hasNext(); ) {
        delete(entries.next().getPath(), true);
      }
      return delete(path, false);
    }
  }

  /** Whether this user may remove a directory of another one. The masters remove only one's own trees in one step. */
  private boolean isSharedTree(Path path) throws IOException {
    FileStatus top = status(path);
    FileStatus parent = status(path.getParent());
    return top.isDirectory() && !top.getOwner().equals(user)
        && connection.identity.rightsOn(parent, user).implies(FsAction.WRITE_EXECUTE)
        && (!parent.getPermission().getStickyBit() || parent.getOwner().equals(user));
  }

  /** Space is counted with the directory's replication factor. */
  ContentSummary summary(Path path) throws IOException {
    FileStatus status = status(path);
    ContentSummary.Builder summary = new ContentSummary.Builder();
    if (status.isFile()) {
      long length = status.getLen();
      return summary.length(length).fileCount(1).spaceConsumed(length * status.getReplication()).build();
    }
    Message usage = connection.callOnExisting("usage", path);
    long replicas = usage.number();
    long bytes = usage.number();
    long bytesMax = usage.number();
    summary.length(bytes).spaceConsumed(bytes * replicas).spaceQuota(bytesMax < 0 ? -1 : bytesMax * replicas);
    // HDFS counts the directory itself.
    summary.fileCount(usage.number()).directoryCount(usage.number() + 1);
    long entriesMax = usage.number();
    return summary.quota(entriesMax < 0 ? -1 : entriesMax + 1).build();
  }
}
