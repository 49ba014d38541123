package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import org.apache.hadoop.fs.FSMainOperationsBaseTest;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsAction;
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
