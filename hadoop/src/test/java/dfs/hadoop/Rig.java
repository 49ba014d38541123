package dfs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.file.Paths;
import java.util.UUID;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.junit.jupiter.api.BeforeEach;

/** Gives each test a directory in the cluster that hadoop/check has mounted as a and b. */
public abstract class Rig {
  static final String MOUNTS = System.getenv("WORK") + "/mnt/";
  static final String CLUSTER = clusterId();
  static final URI ROOT = URI.create("dfs:///");
  private static final Configuration BASE = new Configuration();

  static {
    BASE.set("fs.AbstractFileSystem.dfs.impl", "dfs.hadoop.Dfs");
    BASE.set("fs.defaultFS", "dfs://" + CLUSTER);
    BASE.setBoolean("fs.dfs.impl.disable.cache", true);
  }

  final String dir = "/" + UUID.randomUUID();
  FileSystem fs;

  @BeforeEach
  public void makeDirectory() throws IOException {
    fs = on("a");
    fs.mkdirs(new Path(dir));
  }

  private static String clusterId() {
    try {
      return Mount.attribute(Paths.get(MOUNTS, "a", ".dfs"), "mount").split(" ")[1];
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  static Configuration conf(String mount) {
    Configuration conf = new Configuration(BASE);
    conf.set("fs.dfs.mount", MOUNTS + mount);
    return conf;
  }

  static FileSystem on(String mount) throws IOException {
    return FileSystem.get(ROOT, conf(mount));
  }

  static FileContext context() throws IOException {
    return FileContext.getFileContext(ROOT, conf("a"));
  }

  Path path(String name) {
    return new Path("dfs", CLUSTER, dir + "/" + name);
  }

  static void put(FileSystem fs, Path path, String text) throws IOException {
    try (OutputStream out = fs.create(path, false)) {
      out.write(text.getBytes(UTF_8));
    }
  }

  static String get(FileSystem fs, Path path) throws IOException {
    try (InputStream in = fs.open(path)) {
      return new String(in.readAllBytes(), UTF_8);
    }
  }

  /** Runs a script in the test's directory on mount a. $M has the mount points. */
  String sh(String script) throws Exception {
    Process process = new ProcessBuilder("bash", "-ec", "M=$WORK/mnt; " + script)
        .directory(new File(MOUNTS + "a" + dir)).redirectErrorStream(true).start();
    String output = new String(process.getInputStream().readAllBytes(), UTF_8).trim();
    assertEquals(0, process.waitFor(), output);
    return output;
  }
}
