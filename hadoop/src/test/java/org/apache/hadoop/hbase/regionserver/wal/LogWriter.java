package org.apache.hadoop.hbase.regionserver.wal;

import java.io.IOException;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Stands in for the writers of HBase's log, which are in this package. */
public final class LogWriter {
  private LogWriter() {}

  public static void create(FileSystem fs, Path path) throws IOException {
    fs.createNonRecursive(path, false, 4096, (short) 3, 1 << 20, null).close();
  }
}
