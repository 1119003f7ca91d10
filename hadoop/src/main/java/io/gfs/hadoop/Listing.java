package io.gfs.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;

/** The entries of a directory, page by page. A file lists itself. */
final class Listing implements RemoteIterator<FileStatus> {
  private final Namespace namespace;
  private final Path path;
  private Iterator<FileStatus> entries;
  /** The name after which the next page begins; empty before the first page and after the last. */
  private String after = "";

  Listing(Namespace namespace, Path path) throws IOException {
    this.namespace = namespace;
    this.path = path;
    try {
      fetchPage();
    } catch (ParentNotDirectoryException file) {
      entries = Collections.singleton(namespace.status(path)).iterator();
    }
  }

  private void fetchPage() throws IOException {
    Message reply = namespace.connection.call("list", path, after, namespace.followsLinks);
    after = reply.text();
    ListedStatus.Page page = new ListedStatus.Page(namespace.locations, path);
    List<FileStatus> fetched = new ArrayList<>();
    for (int left = reply.count(); left > 0; left--) {
      FileStatus status = namespace.decodeStatus(Namespace.child(path, reply.text()), reply);
      String link = reply.text();
      fetched.add(link.isEmpty() ? new ListedStatus(status, page) : asLink(status, link));
    }
    entries = fetched.iterator();
  }

  /** Spark takes a link for a file. It would skip an empty one, and so silently lose the rows behind the link. */
  private FileStatus asLink(FileStatus status, String link) {
    Path target = link.startsWith("/")
        ? new Path(GfsFileSystem.SCHEME, path.toUri().getAuthority(), link) : Namespace.child(path, link);
    return new FileStatus(link.length(), false, 1, namespace.connection.chunkBytes, status.getModificationTime(),
        status.getAccessTime(), status.getPermission(), status.getOwner(), status.getGroup(), target, status.getPath());
  }

  @Override
  public boolean hasNext() throws IOException {
    while (!entries.hasNext() && !after.isEmpty()) {
      fetchPage();
    }
    return entries.hasNext();
  }

  @Override
  public FileStatus next() throws IOException {
    if (!hasNext()) {
      throw new NoSuchElementException(path + " has no more entries");
    }
    return entries.next();
  }
}
