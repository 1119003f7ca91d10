package io.gfs.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * The user of a connection's token. gfs stores owners as numbers, but MapReduce compares names: so the token's own ids
 * are shown as Hadoop's user, and all others as numbers.
 */
final class Identity {
  private static final long NONE = -1;
  private static final long ID_MAX = 0xffff_fffeL;

  private final boolean isBoundByModes;
  private final long uid;
  /** The primary group comes first. */
  private final List<Long> groups = new ArrayList<>();

  Identity(Message reply) {
    isBoundByModes = reply.flag();
    uid = reply.number();
    for (int left = reply.count(); left > 0; left--) {
      groups.add(reply.number());
    }
  }

  String ownerName(long id, String user) {
    return name(id, uid, user);
  }

  String groupName(long id, String user) {
    return name(id, gid(), user);
  }

  long ownerId(String name, String user) throws IOException {
    return id(name, uid, user);
  }

  long groupId(String name, String user) throws IOException {
    return id(name, gid(), user);
  }

  FsAction rightsOn(FileStatus status, String user) throws IOException {
    FsPermission mode = status.getPermission();
    if (!isBoundByModes) {
      return FsAction.ALL;
    }
    if (status.getOwner().equals(user)) {
      return mode.getUserAction();
    }
    return groups.contains(groupId(status.getGroup(), user)) ? mode.getGroupAction() : mode.getOtherAction();
  }

  private long gid() {
    return groups.isEmpty() ? NONE : groups.get(0);
  }

  private String name(long id, long own, String user) {
    if (id == NONE) {
      return isBoundByModes ? "0" : user;
    }
    return id == own ? user : Long.toString(id);
  }

  private static long id(String name, long own, String user) throws IOException {
    if (name == null) {
      return NONE;
    }
    if (name.equals(user)) {
      return own;
    }
    if (!name.matches("[0-9]{1,10}") || Long.parseLong(name) > ID_MAX) {
      throw new IOException("gfs stores owners and groups as numbers: give the uid or gid of " + name);
    }
    return Long.parseLong(name);
  }
}
