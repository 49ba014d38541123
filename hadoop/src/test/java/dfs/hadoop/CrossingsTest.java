package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsShell;
import org.junit.jupiter.api.Test;

/** The adapter meets what only other clients can make: links, flags, snapshots and more mounts. */
public class CrossingsTest extends Rig {
  @Test
  public void protectedTreeStaysWhole() throws Exception {
    sh("mkdir -p {1..4}/{a,z}; touch {1..4}/{a,z}/f; chattr +i 1/z/f; chattr +a 2/z 4;"
        + "$DFS snapshot create " + dir + "/3/z s");
    for (String tree : new String[] {"1", "2", "3", "3/z", "4/a"}) {
      intercept(IOException.class, () -> fs.delete(path(tree), true));
      assertEquals("8", sh("find -type f | wc -l"), tree);
    }
    sh("$DFS snapshot create " + dir + " s");
    assertTrue(fs.delete(path("1/a"), true));
  }

  @Test
  public void listingsShowACycleAsALink() throws Exception {
    sh("mkdir a b; echo >a/f; ln -s ../b a/l; ln -s ../a b/l");
    assertTrue(fs.listStatus(path("a/l"))[0].isSymlink());
  }

  @Test
  public void recursiveChangesIgnoreOthersLinks() throws Exception {
    sh("mkdir -m 700 home private; touch private/f; ln -s ../private home/l; chown -h nobody home/l");
    new FsShell(fs.getConf()).run(new String[] {"-chown", "-R", "nobody", path("home").toString()});
    new FsShell(fs.getConf()).run(new String[] {"-chmod", "-R", "777", path("home").toString()});
    assertEquals("nobody 777 root 700 root 644", sh("echo $(stat -c '%U %a' home private{,/f})"));
  }

  @Test
  public void summariesHaveQuotasAndReplicas() throws Exception {
    sh("mkdir d; head -c 10000 /dev/zero >d/f; sync d/f d .;"
        + "$DFS quota set --names 50 --space 1M " + dir);
    String counts = fs.getContentSummary(path("")).toString(true).trim().replaceAll(" +", " ");
    assertEquals("50 47 1048576 1018576 2 1 10000", counts);
    assertEquals(50, fs.getQuotaUsage(path("")).getQuota());
    assertEquals(30000, fs.getContentSummary(path("d/f")).getSpaceConsumed());
    sh("ln d/f g; sync ."); // With a hard link, the mount walks the tree.
    assertEquals(10000, fs.getContentSummary(path("")).getLength());
  }

  @Test
  public void summariesDoNotOverflow() throws Exception {
    sh("truncate -s 1E {1..6}; sync * .");
    intercept(IOException.class, "too large", () -> fs.getContentSummary(path("")));
    sh("$DFS setrep 16 " + dir + "/1");
    intercept(IOException.class, "too large", () -> fs.getContentSummary(path("1")));
    sh("rm *");
  }

  @Test
  public void hungAndReadOnlyMounts() throws Exception {
    String pid = sh("mkdir $M/ro; $DFS mount -d -o ro $M/ro >/dev/null;"
        + "sed -n 's/^pid = //p' $M/ro/.dfs/config");
    URI cluster = URI.create("dfs://" + CLUSTER);
    Configuration both = conf("ro," + MOUNTS + "a");
    sh("kill -STOP " + pid);
    try {
      FutureTask<FileSystem> search = new FutureTask<>(() -> FileSystem.get(cluster, both));
      new Thread(search).start();
      search.get(30, TimeUnit.SECONDS);
    } finally {
      sh("kill -CONT " + pid);
    }
    intercept(IOException.class, "Read-only", () -> on("ro").mkdirs(path("d")));
  }
}
