package io.gfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InterruptedIOException;
import org.apache.hadoop.fs.ChecksumException;
import org.apache.hadoop.fs.ClusterStorageCapacityExceededException;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.InvalidPathException;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.PathIsDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.security.AccessControlException;

/** The exceptions for the kinds of errors in failure.rs, which calls this class. */
final class Failures {
  private Failures() {}

  static Exception exception(String kind, String message) {
    switch (kind) {
      case "NotFound":
        return new FileNotFoundException(message);
      case "AlreadyExists":
        return new FileAlreadyExistsException(message);
      case "NotADirectory":
        return new ParentNotDirectoryException(message);
      case "IsADirectory":
        return new PathIsDirectoryException(message);
      case "NotEmpty":
        return new PathIsNotEmptyDirectoryException(message);
      case "BadPath":
        return new InvalidPathException(message);
      case "Denied":
        return new AccessControlException(message);
      case "Full":
        return new ClusterStorageCapacityExceededException(message);
      case "Damaged":
        return new ChecksumException(message, 0);
      case "Interrupted":
        return new InterruptedIOException(message);
      default:
        return new IOException(message);
    }
  }
}
