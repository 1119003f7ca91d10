package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsStatus;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathFilter;
import org.apache.hadoop.fs.PathIsDirectoryException;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.io.MultipleIOException;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.util.Progressable;
import org.apache.hadoop.util.functional.RemoteIterators;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Hadoop's FileSystem for gfs:// paths. It behaves as HDFS does; docs/use/hadoop.md lists the differences.
 *
 * <p>New files get their directory's replication factor and the cluster's chunk size, whatever the caller passes.
 */
public final class GfsFileSystem extends FileSystem {
  static final String SCHEME = "gfs";
  private static final Logger LOG = LoggerFactory.getLogger(GfsFileSystem.class);
  private static final short REPLICATION_DEFAULT = 3;
  private static final int REPLICATION_MAX = 16;
  private static final List<String> CAPABILITIES = Arrays.asList(CommonPathCapabilities.FS_APPEND,
      CommonPathCapabilities.FS_PERMISSIONS, CommonPathCapabilities.FS_TRUNCATE, CommonPathCapabilities.FS_XATTRS);

  private final Set<GfsOutputStream> openOutputs = ConcurrentHashMap.newKeySet();
  private URI uri;
  private Login login;
  private Connection connection;
  private Namespace namespace;
  private volatile Path workingDirectory;

  @Override
  public void initialize(URI name, Configuration configuration) throws IOException {
    super.initialize(name, configuration);
    setConf(configuration);
    Settings settings = new Settings(name, configuration);
    uri = URI.create(SCHEME + "://" + (name.getAuthority() == null ? "/" : name.getRawAuthority()));
    UserGroupInformation user = UserGroupInformation.getCurrentUser();
    login = new Login(settings, user);
    connection = login.connection;
    namespace = new Namespace(connection, settings, user.getShortUserName());
    workingDirectory = getHomeDirectory();
  }

  @Override
  public String getScheme() {
    return SCHEME;
  }

  @Override
  public URI getUri() {
    return uri;
  }

  @Override
  public String getCanonicalServiceName() {
    return login.service();
  }

  /** Hadoop asks for each job. One that gets no token can still run, with the token files of its machines. */
  @Override
  public Token<?> getDelegationToken(String renewer) throws IOException {
    try {
      return login.delegate();
    } catch (Login.Withheld withheld) {
      LOG.warn("{}: {}", uri, withheld.getMessage());
      return null;
    }
  }

  @Override
  public Path getHomeDirectory() {
    return new Path(SCHEME, uri.getAuthority(), "/user/" + namespace.user);
  }

  @Override
  public Path getWorkingDirectory() {
    return workingDirectory;
  }

  @Override
  public void setWorkingDirectory(Path directory) {
    workingDirectory = makeQualified(directory);
  }

  /** gfs://NAME without a path is the root. */
  @Override
  public Path makeQualified(Path path) {
    boolean isBare = path.toUri().getAuthority() != null && path.toUri().getPath().isEmpty();
    return super.makeQualified(isBare ? new Path(path, "/") : path);
  }

  @Override
  @SuppressWarnings("deprecation")
  public long getDefaultBlockSize() {
    return connection.chunkBytes;
  }

  @Override
  @SuppressWarnings("deprecation")
  public short getDefaultReplication() {
    return REPLICATION_DEFAULT;
  }

  @Override
  public boolean hasPathCapability(Path path, String capability) throws IOException {
    return super.hasPathCapability(path, capability) || CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return namespace.status(beginRead(path));
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    List<FileStatus> all = new ArrayList<>();
    for (RemoteIterator<FileStatus> entries = listStatusIterator(path); entries.hasNext(); ) {
      all.add(entries.next());
    }
    return all.toArray(new FileStatus[0]);
  }

  @Override
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    return new Listing(namespace, beginRead(path));
  }

  @Override
  protected RemoteIterator<LocatedFileStatus> listLocatedStatus(Path path, PathFilter filter) throws IOException {
    return RemoteIterators.mappingRemoteIterator(
        RemoteIterators.filteringRemoteIterator(listStatusIterator(path), entry -> filter.accept(entry.getPath())),
        this::withLocations);
  }

  @Override
  public RemoteIterator<LocatedFileStatus> listFiles(Path path, boolean recursive) throws IOException {
    return new FileWalk(this, path, recursive);
  }

  RemoteIterator<LocatedFileStatus> listWithoutLinks(Path path) throws IOException {
    return RemoteIterators.filteringRemoteIterator(listLocatedStatus(path), entry -> {
      if (entry.isSymlink()) {
        LOG.warn("skipping the symbolic link {}: set fs.gfs.links to follow to enter it", entry.getPath());
      }
      return !entry.isSymlink();
    });
  }

  private LocatedFileStatus withLocations(FileStatus entry) throws IOException {
    if (entry.isSymlink()) {
      return withUnknownLocation(entry);
    }
    try {
      return new LocatedFileStatus(entry, entry.isFile() ? getFileBlockLocations(entry, 0, entry.getLen()) : null);
    } catch (FileNotFoundException | AccessControlException goneOrUnreadable) {
      // One such file must not end the listing.
      return withUnknownLocation(entry);
    }
  }

  private static LocatedFileStatus withUnknownLocation(FileStatus entry) {
    return new LocatedFileStatus(entry, new BlockLocation[] {new BlockLocation(null, null, 0, entry.getLen())});
  }

  @Override
  public BlockLocation[] getFileBlockLocations(FileStatus file, long start, long length) throws IOException {
    if (file == null) {
      return null;
    }
    if (file instanceof ListedStatus && file.isFile() && start == 0 && length >= file.getLen()) {
      BlockLocation[] blocks = file.getLen() == 0 ? new BlockLocation[0] : ((ListedStatus) file).takeBlocks();
      if (blocks != null) {
        return blocks;
      }
    }
    return getFileBlockLocations(file.getPath(), start, length);
  }

  @Override
  public BlockLocation[] getFileBlockLocations(Path file, long start, long length) throws IOException {
    if (start < 0 || length < 0) {
      throw new HadoopIllegalArgumentException("the offset or length of a range of " + file + " is negative");
    }
    // For an empty range, HDFS returns the block at its start.
    return namespace.locations.ofRange(beginRead(file), start, Math.max(length, 1));
  }

  @Override
  public ContentSummary getContentSummary(Path path) throws IOException {
    return namespace.summary(beginRead(path));
  }

  @Override
  public FsStatus getStatus(Path path) throws IOException {
    Message reply = connection.call("capacity", beginRead(new Path("/")));
    return new FsStatus(reply.number(), reply.number(), reply.number());
  }

  @Override
  public void access(Path path, FsAction wanted) throws IOException {
    FileStatus status = getFileStatus(path);
    if (!connection.identity.rightsOn(status, namespace.user).implies(wanted)) {
      throw new AccessControlException("permission denied: " + path + " has the mode " + status.getPermission()
          + " and the owner " + status.getOwner() + ", but " + wanted.SYMBOL + " is needed");
    }
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    Path file = beginRead(path);
    return new FSDataInputStream(new GfsInputStream(file, connection, statistics));
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize,
      short replication, long blockSize, Progressable progress) throws IOException {
    EnumSet<CreateFlag> flags = EnumSet.of(CreateFlag.CREATE, overwrite ? CreateFlag.OVERWRITE : CreateFlag.CREATE);
    return createFile(path, masked(permission, FsPermission.getFileDefault()), flags, true);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, EnumSet<CreateFlag> flags, int bufferSize,
      short replication, long blockSize, Progressable progress, Options.ChecksumOpt checksum) throws IOException {
    return createFile(path, masked(permission, FsPermission.getFileDefault()), flags, true);
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress) throws IOException {
    EnumSet<CreateFlag> creating = flags.clone();
    if (flags.contains(CreateFlag.OVERWRITE)) {
      creating.add(CreateFlag.CREATE);
    }
    return createFile(path, masked(permission, FsPermission.getFileDefault()), creating, false);
  }

  /** The umask is already applied to the mode. */
  FSDataOutputStream createFile(Path path, FsPermission mode, EnumSet<CreateFlag> flags, boolean withParents)
      throws IOException {
    Path file = beginChange(path);
    CreateFlag.validate(flags);
    if (flags.contains(CreateFlag.APPEND) && exists(file)) {
      return append(file);
    }
    if (!flags.contains(CreateFlag.CREATE)) {
      // Throws unless the file exists.
      namespace.status(file);
    }
    Object[] arguments = {mode.toShort(), namespace.groupOfNew(file), flags.contains(CreateFlag.OVERWRITE)};
    try {
      return openOutput("create", file, arguments);
    } catch (FileNotFoundException missingParent) {
      if (!withParents) {
        throw missingParent;
      }
      namespace.makeParentsOfFile(file);
      return openOutput("create", file, arguments);
    }
  }

  @Override
  public FSDataOutputStream append(Path path, int bufferSize, Progressable progress) throws IOException {
    // The masters would refuse only the first write.
    access(path, FsAction.WRITE);
    return openOutput("append", beginChange(path));
  }

  private FSDataOutputStream openOutput(String method, Path file, Object... arguments) throws IOException {
    Message opened;
    try {
      opened = connection.call(method, file, arguments);
    } catch (PathIsDirectoryException directory) {
      throw new FileAlreadyExistsException(file + " is a directory");
    }
    GfsOutputStream stream = new GfsOutputStream(file, Handle.of(opened.number(), connection), openOutputs::remove);
    openOutputs.add(stream);
    return new FSDataOutputStream(stream, statistics, opened.number());
  }

  @Override
  public boolean truncate(Path path, long length) throws IOException {
    if (length < 0 || length > connection.callOnExisting("truncate", beginChange(path), length).number()) {
      throw new HadoopIllegalArgumentException(
          "can't truncate " + path + " to " + length + " bytes: choose from 0 to its present length");
    }
    return true;
  }

  @Override
  public boolean mkdirs(Path path, FsPermission permission) throws IOException {
    makeDirectory(path, masked(permission, FsPermission.getDirDefault()), true);
    return true;
  }

  /** The umask is already applied to the mode. */
  void makeDirectory(Path path, FsPermission mode, boolean withParents) throws IOException {
    namespace.makeDirectory(beginChange(path), mode.toShort(), withParents);
  }

  @Override
  public boolean rename(Path source, Path target) throws IOException {
    return namespace.move(beginChange(source), makeQualified(target));
  }

  @Override
  @SuppressWarnings("deprecation")
  public void rename(Path source, Path target, Options.Rename... options) throws IOException {
    boolean overwrite = options != null && Arrays.asList(options).contains(Options.Rename.OVERWRITE);
    namespace.rename(beginChange(source), makeQualified(target), overwrite);
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    return namespace.delete(beginChange(path), recursive);
  }

  @Override
  public void setPermission(Path path, FsPermission permission) throws IOException {
    change(path, "mode", permission.toShort());
  }

  @Override
  public void setOwner(Path path, String owner, String group) throws IOException {
    if (owner == null && group == null) {
      throw new IOException("name an owner or a group for " + path);
    }
    long uid = connection.identity.ownerId(owner, namespace.user);
    long gid = connection.identity.groupId(group, namespace.user);
    // Hadoop's user may have no number. That is no error if the entry is shown with its name already.
    if (owner != null && uid == Identity.NONE && !getFileStatus(path).getOwner().equals(owner)) {
      throw Identity.unknown(Accounts.USERS, owner);
    }
    if (group != null && gid == Identity.NONE && !getFileStatus(path).getGroup().equals(group)) {
      throw Identity.unknown(Accounts.GROUPS, group);
    }
    change(path, "owner", uid, "group", gid);
  }

  @Override
  public void setTimes(Path path, long modifiedMs, long accessedMs) throws IOException {
    // No recursive command sets times, so any link is followed.
    connection.callOnExisting("change", beginChange(path), true, "modified", modifiedMs, "accessed", accessedMs);
  }

  @Override
  public boolean setReplication(Path path, short replication) throws IOException {
    if (replication < 1) {
      throw new IOException("the replication factor of " + path + " must be at least 1");
    }
    FileStatus file = namespace.find(makeQualified(path)).filter(FileStatus::isFile).orElse(null);
    if (file == null) {
      return false;
    }
    // MapReduce asks for ten replicas before it writes a job's files, and gfs writes nothing with too few servers.
    int servers = connection.call("countServers", file.getPath()).count();
    int most = Math.max(file.getReplication(), Math.min(servers, REPLICATION_MAX));
    change(path, "replication", Math.min(replication, most));
    return true;
  }

  private void change(Path path, Object... namesAndValues) throws IOException {
    connection.callOnExisting("change", beginChange(path), namespace.followsLinks, namesAndValues);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path) throws IOException {
    return new ExtendedAttributes(namespace, beginRead(path)).all();
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path, List<String> names) throws IOException {
    return new ExtendedAttributes(namespace, beginRead(path)).some(names);
  }

  @Override
  public byte[] getXAttr(Path path, String name) throws IOException {
    return getXAttrs(path, Collections.singletonList(name)).values().iterator().next();
  }

  @Override
  public List<String> listXAttrs(Path path) throws IOException {
    return new ArrayList<>(getXAttrs(path).keySet());
  }

  @Override
  public void setXAttr(Path path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    new ExtendedAttributes(namespace, beginChange(path)).set(name, value, flags);
  }

  @Override
  public void removeXAttr(Path path, String name) throws IOException {
    new ExtendedAttributes(namespace, beginChange(path)).remove(name);
  }

  /** Completes the files that are still being written. The connection stays open for other file systems. */
  @Override
  public void close() throws IOException {
    List<IOException> failures = new ArrayList<>();
    for (GfsOutputStream stream : openOutputs) {
      try {
        stream.close();
      } catch (IOException failure) {
        failures.add(failure);
      }
    }
    super.close();
    if (!failures.isEmpty()) {
      throw MultipleIOException.createIOException(failures);
    }
  }

  private FsPermission masked(FsPermission permission, FsPermission otherwise) {
    return (permission == null ? otherwise : permission).applyUMask(FsPermission.getUMask(getConf()));
  }

  /** Counts the call, and returns the absolute path. */
  private Path beginRead(Path path) {
    statistics.incrementReadOps(1);
    return makeQualified(path);
  }

  /** Counts the call, and returns the absolute path. */
  private Path beginChange(Path path) {
    statistics.incrementWriteOps(1);
    return makeQualified(path);
  }
}
