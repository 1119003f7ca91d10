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
  /** The word of HDFS for no erasure code. */
  private static final String REPLICATED = "Replicated";

  final Connection connection;
  final Locations locations;
  /** Hadoop's name for the user. */
  final String user;
  final boolean followsLinks;

  Namespace(Connection connection, Settings settings, String user) {
    this.connection = connection;
    this.user = user;
    locations = new Locations(connection, settings.hosts);
    followsLinks = settings.followsLinks;
  }

  /** Unlike new Path(directory, name), this takes a name with a colon. */
  static Path child(Path directory, String name) {
    URI uri = directory.toUri();
    return new Path(uri.getScheme(), uri.getAuthority(), uri.getPath() + "/" + name);
  }

  FileStatus status(Path path) throws IOException {
    boolean isAboveToken = connection.identity.isConfinedBelow(Connection.text(path));
    return decodeStatus(path, connection.callOnExisting("status", path, isAboveToken));
  }

  FileStatus decodeStatus(Path path, Message reply) throws IOException {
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

  /** As on HDFS, a new entry gets its directory's group, if this user may give it. Otherwise Identity.NONE. */
  long groupOfNew(Path path) throws IOException {
    long group = connection.identity.hasOtherGroups() ? connection.call("groupAbove", path).number() : Identity.NONE;
    return connection.identity.isOtherGroup(group) ? group : Identity.NONE;
  }

  /** An existing directory is no error, and keeps its mode. */
  void makeDirectory(Path path, int mode, boolean withParents) throws IOException {
    // Most calls find the directory. A lookup is cheaper than a change, and needs no right to write.
    if (isDirectory(path)) {
      return;
    }
    int parentMode = mode | OWNER_WRITES_AND_ENTERS;
    long group = groupOfNew(path);
    boolean inOneStep = withParents && parentMode == PARENT_MODE && group == Identity.NONE;
    if (withParents && !inOneStep) {
      makeParents(path, parentMode);
    }
    try {
      connection.call("makeDirectory", path, mode, group, inOneStep);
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
      if (!recursive && new Listing(this, path).hasNext()) {
        throw new PathIsNotEmptyDirectoryException(path.toString());
      }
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
    }
  }

  /** Space is counted with the directory's replication factor, and includes what a quota counts besides the files. */
  ContentSummary summary(Path path) throws IOException {
    FileStatus status = status(path);
    ContentSummary.Builder summary = new ContentSummary.Builder();
    if (status.isFile()) {
      long length = status.getLen();
      summary.erasureCodingPolicy(codeOfFile(path));
      return summary.length(length).fileCount(1).spaceConsumed(length * status.getReplication()).build();
    }
    Message usage = connection.callOnExisting("usage", path);
    summary.erasureCodingPolicy(decodeCode(usage));
    long replicas = usage.number();
    long bytes = usage.number();
    summary.length(bytes).spaceConsumed((bytes + usage.number()) * replicas);
    long bytesMax = usage.number();
    summary.spaceQuota(bytesMax < 0 ? -1 : bytesMax * replicas);
    // HDFS counts the directory itself.
    summary.fileCount(usage.number()).directoryCount(usage.number() + 1);
    // Hadoop subtracts only files and directories from this quota. So the trash and old versions lower the quota.
    long keptEntries = usage.number();
    long entriesMax = usage.number();
    return summary.quota(entriesMax < 0 ? -1 : Math.max(entriesMax - keptEntries, 0) + 1).build();
  }

  private String codeOfFile(Path file) throws IOException {
    try {
      return decodeCode(connection.callOnExisting("usage", file.getParent()));
    } catch (AccessControlException unlistable) {
      return "unknown";
    }
  }

  private static String decodeCode(Message usage) {
    String code = usage.text();
    return code.isEmpty() ? REPLICATED : code;
  }
}
