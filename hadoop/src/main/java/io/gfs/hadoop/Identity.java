package io.gfs.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * The user of a connection's token, and the names of owners and groups.
 *
 * <p>gfs stores numbers, but MapReduce compares an owner with Hadoop's user. So that user's name stands for the token's
 * own ids, and for no others. All other names are those of this machine.
 */
final class Identity {
  static final long NONE = -1;
  private static final long ID_MAX = 0xffff_fffeL;

  /** The user's name in the cluster; empty without a token. */
  final String name;
  /** Empty unless the token is confined. */
  private final String directory;
  private final boolean isBoundByModes;
  private final long uid;
  /** The primary group comes first. */
  private final List<Long> groups = new ArrayList<>();

  Identity(Message reply) {
    name = reply.text();
    directory = reply.text();
    isBoundByModes = reply.flag();
    uid = reply.number();
    for (int left = reply.count(); left > 0; left--) {
      groups.add(reply.number());
    }
  }

  boolean hasToken() {
    return !name.isEmpty();
  }

  /** Whether the token is that of a plain user, or confined to a directory. */
  boolean isLimited() {
    return isBoundByModes || !directory.isEmpty();
  }

  boolean isConfinedBelow(String path) {
    return directory.length() > path.length() && directory.startsWith(path.equals("/") ? path : path + "/");
  }

  /** Whether a new entry can get another group than the user's own. */
  boolean hasOtherGroups() {
    return !isBoundByModes || groups.size() > 1;
  }

  boolean isOtherGroup(long group) {
    return !isBoundByModes || groups.indexOf(group) > 0;
  }

  String ownerName(long id, String user) throws IOException {
    return id != NONE && id == uid ? user : name(Accounts.USERS, id, uid, user);
  }

  String groupName(long id, String user) throws IOException {
    return name(Accounts.GROUPS, id, gid(), user);
  }

  long ownerId(String owner, String user) throws IOException {
    return id(Accounts.USERS, owner, uid, user);
  }

  long groupId(String group, String user) throws IOException {
    return id(Accounts.GROUPS, group, gid(), user);
  }

  FsAction rightsOn(FileStatus status, String user) throws IOException {
    FsPermission mode = status.getPermission();
    if (!isBoundByModes) {
      return FsAction.ALL;
    }
    if (status.getOwner().equals(user)) {
      return mode.getUserAction();
    }
    for (long group : groups) {
      if (groupName(group, user).equals(status.getGroup())) {
        return mode.getGroupAction();
      }
    }
    return mode.getOtherAction();
  }

  private long gid() {
    return groups.isEmpty() ? NONE : groups.get(0);
  }

  private String name(Accounts accounts, long id, long own, String user) throws IOException {
    if (id == NONE) {
      // For the masters, such an entry is root's.
      return isBoundByModes ? name(accounts, 0, own, user) : user;
    }
    String local = accounts.nameOf(id);
    if (local.isEmpty() || local.equals(user) && hasToken()) {
      return id == own ? user : Long.toString(id);
    }
    return local;
  }

  /** Without a token, Hadoop's user may have no id. It is then shown for the entries that have none. */
  private long id(Accounts accounts, String text, long own, String user) throws IOException {
    if (text == null) {
      return NONE;
    }
    if (text.equals(user) && hasToken()) {
      return own;
    }
    boolean isNumber = text.matches("[0-9]{1,10}") && Long.parseLong(text) <= ID_MAX;
    long id = isNumber ? Long.parseLong(text) : accounts.idOf(text);
    if (id == NONE && !text.equals(user)) {
      throw unknown(accounts, text);
    }
    return id;
  }

  static IOException unknown(Accounts accounts, String text) {
    return new IOException("this machine has no " + accounts.noun + " \"" + text + "\": give a numeric id");
  }
}
