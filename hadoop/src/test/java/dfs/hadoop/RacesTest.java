package dfs.hadoop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.channels.FileChannel;
import java.nio.file.Paths;
import java.nio.file.StandardOpenOption;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.permission.FsPermission;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** A call takes several system calls, between which others change the files. */
public class RacesTest extends Rig {
  private static final int ROUNDS = Integer.getInteger("races", 10);

  private static <T> FutureTask<T> start(Callable<T> call) {
    FutureTask<T> task = new FutureTask<>(call);
    new Thread(task).start();
    return task;
  }

  @Test
  public void listingOfARenamedDirectory() throws Exception {
    sh("mkdir d0; touch d0/{1..30}");
    for (int i = 0; i < ROUNDS; i++) {
      Path from = path("d" + i);
      Path to = path("d" + (i + 1));
      FutureTask<Boolean> rename = start(() -> fs.rename(from, to));
      try {
        assertEquals(30, fs.listStatus(from).length);
      } catch (FileNotFoundException ignored) {
        // The rename came first.
      }
      assertTrue(rename.get());
    }
  }

  @Test
  public void halfDeletedTreeCannotBeCommitted() throws Exception {
    sh("mkdir -p t/task; touch t/task/{10..50}");
    FutureTask<Boolean> delete = start(() -> fs.delete(path("t"), true));
    while (fs.exists(path("t/task/10")) && !delete.isDone()) {
      Thread.yield();
    }
    assertFalse(fs.rename(path("t/task"), path("committed")));
    assertTrue(delete.get());
    assertEquals("", sh("ls -A"));
  }

  @Test
  public void listingOfARenamedFile() throws Exception {
    sh("touch {1..10} z0");
    for (int i = 0; i < ROUNDS; i++) {
      FutureTask<Integer> listing = start(() -> fs.listStatus(path("")).length);
      fs.rename(path("z" + i), path("z" + (i + 1)));
      assertTrue(listing.get() >= 11);
    }
  }

  @Test
  public void locatedListingOfADeletedFile() throws Exception {
    sh("echo >f");
    RemoteIterator<LocatedFileStatus> listing = fs.listLocatedStatus(path(""));
    sh("rm f");
    assertEquals("0,1", listing.next().getBlockLocations()[0].toString());
  }

  @Test
  public void deletesOfOneTree() throws Exception {
    FileSystem other = on("b");
    for (int i = 0; i < ROUNDS / 10; i++) {
      sh("mkdir -p t/{1..3}/{1..2}; touch t/{1..3}/{1..2}/f");
      FutureTask<Boolean> second = start(() -> other.delete(path("t"), true));
      assertTrue(fs.delete(path("t"), true) ^ second.get());
      assertFalse(fs.exists(path("t")));
    }
  }

  @Test
  public void overwritersKeepTheirOwnModes() throws Exception {
    fs.getConf().set("fs.permissions.umask-mode", "000");
    for (int i = 0; i < ROUNDS; i++) {
      FutureTask<?> second = start(() -> overwrite("666"));
      overwrite("600");
      second.get();
      assertEquals(new FsPermission(get(fs, path("f"))), fs.getFileStatus(path("f")).getPermission());
    }
  }

  private Void overwrite(String mode) throws IOException {
    try (OutputStream out = fs.create(path("f"), new FsPermission(mode), true, 1, (short) 3, 1, null)) {
      out.write(mode.getBytes("UTF-8"));
    } catch (IOException e) { // The other writer has replaced the file.
      assertEquals("No such file or directory", e.getMessage());
    }
    return null;
  }

  @Test
  public void overwrittenStreamFails() throws Exception {
    for (String mount : new String[] {"a", "b"}) {
      FSDataOutputStream first = fs.create(path(mount));
      first.write('1');
      first.hsync();
      on(mount).create(path(mount), true).close();
      first.write('2');
      assertThrows(IOException.class, first::close);
    }
    try (OutputStream renamed = fs.create(path("c"))) {
      assertTrue(on("b").rename(path("c"), path("d")));
      renamed.write('3');
    }
    assertEquals("3", get(fs, path("d")));
  }

  @Test
  public void linkOffTheMountReplacesADirectory() throws Exception {
    linkReplacesADirectory("$WORK/local");
  }

  @Test
  public void linkWithinTheMountReplacesADirectory() throws Exception {
    linkReplacesADirectory("private");
  }

  private void linkReplacesADirectory(String target) throws Exception {
    sh("mkdir -p {real," + target + "}/d; echo | tee {real," + target + "}/d/f;"
        + "ln -s " + target + " link");
    Mount mount = Mount.find(conf("a"), CLUSTER);
    Entry parent = mount.resolve(dir + "/real/d", true);
    Entry old = mount.resolve(dir + "/real/d/f", true);
    Entry fresh = mount.resolve(dir + "/real/d/g", true);
    Entry deep = mount.resolve(dir + "/real/d/e/g", true);
    sh("rm -r real; mv link real");
    FsPermission mode = new FsPermission("777");
    Executable[] calls = {
      () -> new Input(old.file(), null).close(),
      () -> Output.open(old.file()).close(),
      () -> old.setPermission(mode),
      () -> old.setOwner("nobody", null),
      () -> new Creation(mount, conf("a")).file(fresh, mode, true, false),
      () -> new Creation(mount, conf("a")).directory(deep, mode),
      () -> parent.describedChild(old.path).status(path("real/d/f")),
      () -> parent.names(),
      () -> parent.summary(path("real/d")),
      () -> Removal.tree(mount, parent),
      () -> mount.rename(old, fresh, true),
    };
    for (Executable call : calls) {
      assertThrows(IOException.class, call);
    }
    assertEquals("f 644 root", sh("cd " + target + "/d; stat -c '%n %a %U' *"));
  }

  @Test
  public void anotherUsersLinkReplacesALink() throws Exception {
    sh("ln -s public link");
    Entry own = Mount.find(conf("a"), CLUSTER).resolve(dir + "/link", false);
    assertEquals("public", own.target());
    sh("ln -s private new; chown -h nobody new; mv -T new link");
    assertNull(own.target());
  }

  @Test
  public void creatorKeepsAnAppendersBytes() throws Exception {
    java.nio.file.Path file = Paths.get(MOUNTS, "a", dir, "f");
    try (FileChannel created =
        FileChannel.open(file, StandardOpenOption.CREATE_NEW, StandardOpenOption.WRITE)) {
      sh("echo >>f");
      assertThrows(IOException.class, () -> Output.lock(created, file, true));
    }
  }
}
