package io.gfs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.util.Progressable;

/**
 * The AbstractFileSystem behind FileContext, with which streaming queries and Delta commit.
 *
 * <p>Hadoop's adapter looks before it creates, and deletes before it renames. Here each is one step at the masters.
 */
public final class Gfs extends DelegateToFileSystem {
  private final GfsFileSystem fs;

  /** Hadoop calls this by reflection. */
  public Gfs(URI uri, Configuration configuration) throws IOException, URISyntaxException {
    super(uri, new GfsFileSystem(), configuration, GfsFileSystem.SCHEME, false);
    fs = (GfsFileSystem) fsImpl;
  }

  /** The SDK checks names. Unlike HDFS, it allows colons. */
  @Override
  public boolean isValidName(String path) {
    return true;
  }

  @Override
  public FSDataOutputStream createInternal(Path path, EnumSet<CreateFlag> flags, FsPermission mode, int bufferSize,
      short replication, long blockSize, Progressable progress, Options.ChecksumOpt checksum, boolean withParents)
      throws IOException {
    return fs.createFile(path, mode, flags, withParents);
  }

  @Override
  public void mkdir(Path path, FsPermission mode, boolean withParents) throws IOException {
    fs.makeDirectory(path, mode, withParents);
  }

  @Override
  public void renameInternal(Path source, Path target) throws IOException {
    renameInternal(source, target, false);
  }

  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    fs.rename(source, target, overwrite ? Options.Rename.OVERWRITE : Options.Rename.NONE);
  }

  @Override
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    return fs.listStatusIterator(path);
  }

  /** FileContext's listFiles uses this, and would follow links out of its tree. */
  @Override
  public RemoteIterator<LocatedFileStatus> listLocatedStatus(Path path) throws IOException {
    return fs.listWithoutLinks(path);
  }

  @Override
  public void access(Path path, FsAction wanted) throws IOException {
    fs.access(path, wanted);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path) throws IOException {
    return fs.getXAttrs(path);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path, List<String> names) throws IOException {
    return fs.getXAttrs(path, names);
  }

  @Override
  public byte[] getXAttr(Path path, String name) throws IOException {
    return fs.getXAttr(path, name);
  }

  @Override
  public List<String> listXAttrs(Path path) throws IOException {
    return fs.listXAttrs(path);
  }

  @Override
  public void setXAttr(Path path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    fs.setXAttr(path, name, value, flags);
  }

  @Override
  public void removeXAttr(Path path, String name) throws IOException {
    fs.removeXAttr(path, name);
  }
}
