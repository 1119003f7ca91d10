package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.NoSuchElementException;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;

/** The files in a directory, or below it. Hadoop's own walk enters whatever is not a file, so also links. */
final class FileWalk implements RemoteIterator<LocatedFileStatus> {
  private final GfsFileSystem fs;
  private final boolean isRecursive;
  private final Deque<RemoteIterator<LocatedFileStatus>> levels = new ArrayDeque<>();
  private LocatedFileStatus next;

  FileWalk(GfsFileSystem fs, Path top, boolean isRecursive) throws IOException {
    this.fs = fs;
    this.isRecursive = isRecursive;
    levels.push(isRecursive ? fs.listWithoutLinks(top) : fs.listLocatedStatus(top));
  }

  @Override
  public boolean hasNext() throws IOException {
    while (next == null && !levels.isEmpty()) {
      if (levels.peek().hasNext()) {
        visit(levels.peek().next());
      } else {
        levels.pop();
      }
    }
    return next != null;
  }

  private void visit(LocatedFileStatus entry) throws IOException {
    if (entry.isFile()) {
      next = entry;
    } else if (isRecursive) {
      try {
        levels.push(fs.listWithoutLinks(entry.getPath()));
      } catch (FileNotFoundException deleted) {
        // Hadoop's walk goes on too.
      }
    }
  }

  @Override
  public LocatedFileStatus next() throws IOException {
    if (!hasNext()) {
      throw new NoSuchElementException("there are no more files");
    }
    LocatedFileStatus file = next;
    next = null;
    return file;
  }
}
