package io.gfs.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;

/** A status from a listing. Spark asks for the locations of one file after the other, so a page is located at once. */
final class ListedStatus extends FileStatus {
  private static final long serialVersionUID = 1;
  /** Larger files are located alone, which bounds the memory of a page. */
  private static final int CHUNKS_MAX = 16;

  /** Null in a copy that Kryo has made. */
  private final transient Page page;

  ListedStatus(FileStatus status, Page page) throws IOException {
    super(status);
    this.page = page;
    if (getLen() > 0 && getLen() <= CHUNKS_MAX * getBlockSize()) {
      page.names.add(getPath().getName());
    }
  }

  /** The blocks of the whole file, or null. Only the first call gets them: a later one wants fresh locations. */
  BlockLocation[] takeBlocks() throws IOException {
    return page == null ? null : page.take(getPath().getName());
  }

  /** Programs without this jar can read a serialised status. */
  private Object writeReplace() throws IOException {
    return new FileStatus(this);
  }

  /** The files of one page of a listing. */
  static final class Page {
    private final Locations locations;
    private final Path directory;
    private final List<String> names = new ArrayList<>();
    private Map<String, BlockLocation[]> located;

    Page(Locations locations, Path directory) {
      this.locations = locations;
      this.directory = directory;
    }

    private synchronized BlockLocation[] take(String name) throws IOException {
      if (located == null) {
        located = locations.ofFiles(directory, names);
      }
      return located.remove(name);
    }
  }
}
