package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import org.apache.hadoop.fs.FSMainOperationsBaseTest;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.jupiter.api.Test;

/** The tests that root cannot pass. UsersTest prepares their files, and runs them as nobody. */
public class Unprivileged extends FSMainOperationsBaseTest {
  private static final String DIR = System.getProperty("dir");

  public Unprivileged() {
    super(System.getProperty("user.dir") + "/data"); // The suite also uses it on the local disk.
  }

  @Override
  protected FileSystem createFileSystem() throws IOException {
    return Rig.on("a");
  }

  @Test
  public void forbiddenDeleteRemovesNothing() throws Exception {
    for (String tree : new String[] {"closed", "sticky"}) {
      intercept(AccessControlException.class, () -> fSys.delete(new Path(DIR, tree), true));
      assertTrue(fSys.exists(new Path(DIR, tree + "/a")));
    }
  }

  @Test
  public void linkReplacesAnUnreadableFile() throws Exception {
    java.nio.file.Path file = Paths.get(Rig.MOUNTS, "a", DIR, "dropbox/unreadable");
    java.nio.file.Path local = Files.createFile(Paths.get("local").toAbsolutePath());
    Object before = Files.getAttribute(local, "unix:mode");
    Path path = new Path(DIR, "dropbox/unreadable");
    Rig.put(fSys, path, "x");
    for (String mode : new String[] {"000", "600", "200"}) {
      fSys.setPermission(path, new FsPermission(mode));
      assertEquals(new FsPermission(mode), fSys.getFileStatus(path).getPermission());
    }
    Path dir = new Path(DIR, "dropbox/closed");
    fSys.mkdirs(dir, new FsPermission("000"));
    fSys.setPermission(dir, new FsPermission("700"));
    assertEquals(0, fSys.listStatus(dir).length);
    Entry entry = Mount.find(Rig.conf("a"), Rig.CLUSTER).resolve(path.toString(), true);
    Files.delete(file);
    Files.createSymbolicLink(file, local);
    intercept(IOException.class, () -> entry.setPermission(new FsPermission("777")));
    assertEquals(before, Files.getAttribute(local, "unix:mode"));
  }

  @Test
  public void filesOfOthers() throws Exception {
    Path secret = new Path(DIR, "secret");
    intercept(AccessControlException.class, () -> fSys.open(secret));
    intercept(AccessControlException.class, () -> fSys.create(secret, true));
    intercept(AccessControlException.class, () -> fSys.access(secret, FsAction.READ));
    intercept(AccessControlException.class, () -> fSys.setOwner(secret, "nobody", null));
    intercept(AccessControlException.class,
        () -> fSys.rename(new Path(DIR, "sticky/z/f"), new Path(DIR, "taken")));
    assertEquals(0, fSys.listLocatedStatus(secret).next().getBlockLocations()[0].getHosts().length);
    assertTrue(fSys.rename(secret, new Path(DIR, "dropbox")));
    Rig.put(fSys, new Path(DIR, "dropbox/mine"), "x");
  }
}
