package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.hbase.regionserver.wal.LogWriter;
import org.junit.jupiter.api.Test;

/** HBase gets no log, and other programs do. */
public class HbaseTest extends Rig {
  @Test
  public void logIsRefused() throws Exception {
    intercept(IOException.class, "HBase", () -> LogWriter.create(fs, path("log")));
    assertFalse(fs.exists(path("log")));
    fs.getConf().setBoolean("fs.dfs.unsafe-hbase-log", true);
    LogWriter.create(fs, path("log"));
  }

  @Test
  public void jobWithSettingsOfHbaseSyncs() throws Exception {
    fs.getConf().set("hbase.rootdir", path("").toString());
    try (FSDataOutputStream out = fs.create(path("WALs/log"))) {
      assertTrue(out.hasCapability("hflush") && out.hasCapability("hsync"));
      out.write('x');
      out.hflush();
      assertEquals("x", get(on("b"), path("WALs/log")));
    }
  }
}
