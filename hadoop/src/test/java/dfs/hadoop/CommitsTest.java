package dfs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.delta.storage.HDFSLogStore;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.junit.jupiter.api.Test;

/** Of several writers, on one mount or two, exactly one wins. */
public class CommitsTest extends Rig {
  private interface Attempt {
    boolean wins(FileSystem fs, Path target, String me) throws IOException;
  }

  /** Each round has three writers. The winner's name must be in the file target + suffix. */
  private void race(String suffix, Attempt attempt) throws Exception {
    FileSystem[] writers = {fs, on("b"), on("b")};
    ExecutorService threads = Executors.newCachedThreadPool();
    for (int round = 0; round < Integer.getInteger("races", 20); round++) {
      Path target = path(round + ".json");
      List<Callable<String>> calls = new ArrayList<>();
      for (FileSystem writer : writers) {
        String me = round + "-" + calls.size();
        calls.add(() -> {
          try {
            return attempt.wins(writer, target, me) ? me : "";
          } catch (FileAlreadyExistsException | java.nio.file.FileAlreadyExistsException e) {
            return "";
          }
        });
      }
      String winners = "";
      for (Future<String> result : threads.invokeAll(calls)) {
        winners += result.get();
      }
      assertEquals(winners, get(fs, new Path(target + suffix)).trim());
    }
    threads.shutdown();
  }

  @Test
  public void delta() throws Exception {
    race("", (fs, target, me) -> {
      new HDFSLogStore(fs.getConf()).write(target, Stream.of(me).iterator(), false, fs.getConf());
      return true;
    });
  }

  @Test
  public void creates() throws Exception {
    race("/f", (fs, target, me) -> {
      put(fs, new Path(target, "f"), me);
      return true;
    });
  }

  @Test
  public void renamesOfFiles() throws Exception {
    race("", (fs, target, me) -> {
      put(fs, path("tmp/" + me), me);
      return fs.rename(path("tmp/" + me), target);
    });
  }

  @Test
  public void renamesOfDirectories() throws Exception {
    race("/f", (fs, target, me) -> {
      put(fs, path("tmp/" + me + "/f"), me);
      FileContext.getFileContext(ROOT, fs.getConf()).rename(path("tmp/" + me), target);
      return true;
    });
  }

  @Test
  public void oneWriterAtATime() throws Exception {
    FileSystem other = on("b");
    try (FSDataOutputStream out = fs.create(path("f"))) {
      out.write('1');
      out.hflush();
      for (FileSystem second : new FileSystem[] {fs, other}) {
        assertEquals("1", get(second, path("f"))); // This close would release a POSIX lock.
        intercept(IOException.class, "another writer", () -> second.append(path("f")));
        intercept(IOException.class, "another writer", () -> second.truncate(path("f"), 0));
      }
    }
    try (FSDataOutputStream out = other.append(path("f"))) {
      out.writeBytes("23");
    }
    assertTrue(fs.truncate(path("f"), 2));
    assertEquals("12", get(other, path("f")));
  }

  /** A local directory plays the mount, which loses write-back during the call. */
  @Test
  public void lostChangesFailTheCall() throws Exception {
    java.nio.file.Path anchor = Files.createDirectories(Paths.get(MOUNTS, "fake/.dfs/anchor"));
    intercept(IOException.class, "too old", () -> on("fake"));
    Files.setAttribute(anchor.getParent(), "user:dfs.mount", ("anchor " + CLUSTER).getBytes(UTF_8));
    Files.setAttribute(anchor, "user:dfs.lost", new byte[] {'1'});
    Files.setAttribute(anchor, "user:dfs.commit", new byte[] {'1'});
    assertTrue(on("fake").mkdirs(new Path("/")));
    Files.setAttribute(anchor, "user:dfs.commit", new byte[] {'2'});
    intercept(IOException.class, "has lost", () -> on("fake").mkdirs(new Path("/")));
  }

  @Test
  public void commitSurvivesTheMachine() throws Exception {
    String pids = sh("mkdir $M/dies; $DFS mount -d -o close=async $M/dies >/dev/null;"
        + "echo $(sed -n 's/.*pid = //p' $M/dies/.dfs/config)");
    Process killer =
        new ProcessBuilder("bash", "-c", "read; kill -STOP $0; kill -9 $0", pids).start();
    FileSystem dying = on("dies");
    put(dying, path("d/tmp"), "x");
    assertTrue(dying.rename(path("d/tmp"), path("d/commit")));
    dying.mkdirs(path("d/last"));
    killer.getOutputStream().close();
    assertEquals(0, killer.waitFor());
    assertEquals("x", get(fs, path("d/commit")));
    assertTrue(fs.exists(path("d/last")));
    intercept(IOException.class, () -> dying.exists(path("d/commit")));
  }
}
