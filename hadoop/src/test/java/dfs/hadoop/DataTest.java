package dfs.hadoop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.OutputStream;
import java.util.Arrays;
import java.util.Random;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FileSystem;
import org.junit.jupiter.api.Test;

/** Streams, their costs, and the locations of blocks. */
public class DataTest extends Rig {
  private static long counter(String name) {
    return FileSystem.getGlobalStorageStatistics().get("dfs").getLong(name);
  }

  private long metric(String name) throws Exception {
    String stats = "awk '/^dfs_fuse_" + name + "/ {n += $2} END {printf \"%d\", n}' $M/b/.dfs/stats";
    return Long.parseLong(sh(stats));
  }

  @Test
  public void threeOfTwentyColumns() throws Exception {
    int column = 3_200_000;
    byte[] data = new byte[20 * column];
    new Random(1).nextBytes(data);
    try (OutputStream out = fs.create(path("f"))) {
      out.write(data);
    }
    for (boolean positioned : new boolean[] {false, true}) {
      long bytes = -metric("read_bytes_total");
      long requests = -metric("ops_total");
      try (FSDataInputStream in = on("b").open(path("f"))) {
        in.readFully(data.length - 8, new byte[8]);
        for (int start : new int[] {column, 8 * column, 15 * column}) {
          byte[] got = new byte[column];
          if (positioned) {
            in.readFully(start, got);
          } else {
            in.seek(start);
            in.readFully(got);
          }
          assertTrue(Arrays.equals(Arrays.copyOfRange(data, start, start + column), got));
        }
      }
      bytes += metric("read_bytes_total");
      requests += metric("ops_total");
      System.out.println("three columns: " + bytes + " bytes, " + requests + " requests");
      assertTrue(bytes >= 3 * column && bytes < 5 * column && requests < 100);
    }
  }

  @Test
  public void blocks() throws Exception {
    sh("seq 9999 >f; seq 9 | dd of=f bs=64M seek=300; echo >inline; $DFS setrep 2 " + dir + "/inline");
    BlockLocation[] blocks = fs.getFileBlockLocations(path("f"), 1, Long.MAX_VALUE);
    assertEquals(301, blocks.length);
    for (int i = 0; i < blocks.length; i++) {
      assertEquals(i % 300 == 0 ? 3 : 0, blocks[i].getHosts().length);
    }
    assertEquals((300L << 26) + ",18,127.0.0.1,127.0.0.1,127.0.0.1", blocks[300].toString());
    assertEquals("[0,1]", Arrays.toString(fs.getFileBlockLocations(path("inline"), 0, 1)));
    assertFalse(fs.setReplication(path("inline"), (short) 3));
    assertEquals(2, fs.getFileStatus(path("inline")).getReplication());
  }

  @Test
  public void interruptsAndStatistics() throws Exception {
    long read = counter("bytesRead");
    long written = counter("bytesWritten");
    Thread.currentThread().interrupt();
    try {
      put(fs, path("f"), "abc");
      assertEquals("abc", get(fs, path("f")));
    } finally {
      assertTrue(Thread.interrupted());
    }
    assertEquals(3, counter("bytesRead") - read);
    assertEquals(3, counter("bytesWritten") - written);
  }
}
