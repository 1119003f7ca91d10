package io.gfs.hadoop;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/** The users or the groups of this machine. accounts.rs looks them up. */
enum Accounts {
  USERS("user"), GROUPS("group");

  /** A listing asks for each entry, and a directory service may be slow. So names are kept for this time. */
  private static final long KEPT_NS = TimeUnit.MINUTES.toNanos(5);
  private static final int KEPT_MAX = 10_000;

  final String noun;
  private final Map<Long, String> names = new ConcurrentHashMap<>();
  private volatile long clearedAtNs = System.nanoTime();

  Accounts(String noun) {
    this.noun = noun;
  }

  /** Empty if the id has no name. */
  String nameOf(long id) throws IOException {
    if (names.size() >= KEPT_MAX || System.nanoTime() - clearedAtNs > KEPT_NS) {
      names.clear();
      clearedAtNs = System.nanoTime();
    }
    String name = names.get(id);
    if (name == null) {
      name = Handle.LIBRARY.call("accountName", this == GROUPS, id).text();
      names.put(id, name);
    }
    return name;
  }

  /** {@link Identity#NONE} if the name is unknown. */
  long idOf(String name) throws IOException {
    return Handle.LIBRARY.call("accountId", this == GROUPS, name).number();
  }
}
