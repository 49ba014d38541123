package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Paths;
import java.util.stream.Stream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.jupiter.api.Test;

/** A path leads to the right cluster, or nowhere. */
public class PathsTest extends Rig {
  @Test
  public void authorities() throws Exception {
    String id = sh("sed -n 's/^cluster = \"\\(.*\\)\"/\\1/p' $M/a/.dfs/config");
    String master = sh("grep -o '127[0-9.]*:[0-9]*' $M/a/.dfs/config | head -1");
    sh("mkdir $M/local $M/sub; touch f; $DFS mount -d -o subdir=" + dir + " $M/sub");
    Configuration conf = conf("local," + MOUNTS + "sub," + MOUNTS + "a");
    conf.set("fs.dfs.cluster.prod", " \"" + id + "\"");
    conf.set("fs.dfs.cluster.other", "0123456789abcdef");
    for (String authority : new String[] {id, master, "prod", "PROD"}) {
      Path file = new Path("dfs", authority, dir + "/f");
      assertEquals(file, file.getFileSystem(conf).listStatus(file.getParent())[0].getPath());
      assertTrue(FileContext.getFileContext(file.toUri(), conf).util().exists(file));
    }
    for (String url : new String[] {"dfs://other/", "dfs://unknown/"}) {
      intercept(IOException.class, id, () -> FileSystem.get(URI.create(url), conf));
    }
    intercept(IOException.class, "not the top directory", () -> on("local"));
    intercept(IOException.class, "not the top directory", () -> on("a" + dir));
    Path inSub = new Path("dfs", id + "-" + sh("stat -c %i ."), "/f");
    assertTrue(inSub.getFileSystem(conf).exists(inSub));
  }

  @Test
  public void urlWithoutAClusterNeedsTheDefault() throws Exception {
    Configuration conf = conf("a");
    Path bare = new Path("dfs://" + dir);
    conf.set("fs.dfs.cluster.prod", CLUSTER);
    conf.set("fs.defaultFS", "dfs://prod");
    assertTrue(bare.getFileSystem(conf).exists(bare));
    assertTrue(FileContext.getFileContext(conf).util().exists(bare));
    for (String other : new String[] {"dfs://0123456789abcdef", "file:///", "dfs:///"}) {
      conf.set("fs.defaultFS", other);
      intercept(IOException.class, CLUSTER, () -> new Dfs(ROOT, conf));
      intercept(IOException.class, CLUSTER, () -> bare.getFileSystem(conf));
    }
  }

  @Test
  public void mountRestartsVanishesAndReturns() throws Exception {
    sh("mkdir $M/c; $DFS mount -d $M/c");
    FileSystem c = on("c");
    Mount mount = Mount.find(conf("c"), CLUSTER);
    try (FSDataOutputStream out = c.create(path("f"))) {
      sh("$DFS mount --restart $M/c");
      out.write('x');
    }
    Entry resolved = mount.resolve("/new/dir", true);
    sh("$DFS umount $M/c");
    intercept(IOException.class, "no mount", () -> c.exists(path("f")));
    intercept(IOException.class, "no mount", () -> c.delete(path("f"), true));
    intercept(IOException.class, "no mount", () -> c.create(path("g")));
    // These calls have passed all checks before the unmount.
    intercept(NoSuchFileException.class, () -> Files.createDirectory(resolved.path.getParent()));
    intercept(NoSuchFileException.class,
        () -> new Creation(mount, conf("c")).directory(resolved, FsPermission.getDirDefault()));
    intercept(IOException.class, "has ended", () -> resolved.again());
    assertEquals("", sh("ls -A $M/c"));
    sh("$DFS mount -d -o subdir=" + dir + " $M/c");
    intercept(IOException.class, "no mount", () -> c.exists(path("f")));
    sh("$DFS umount $M/c; $DFS mount -d $M/c");
    assertEquals("x", get(c, path("f")));
  }

  @Test
  public void linksAndDotsStayInside() throws Exception {
    sh("mkdir $WORK/out d kept; touch $WORK/out/f kept/f; cd d; ln -s $WORK/out absolute;"
        + "ln -s ../../..//../out/ up; ln -s loop loop; ln -s " + dir + "/kept good; mkfifo pipe");
    for (String name : new String[] {"../../../out/g", "d/up/g", "d/loop/g", "../.dfs/g"}) {
      intercept(AccessControlException.class, () -> fs.create(path(name)));
    }
    assertFalse(fs.exists(path("d/absolute/f")));
    assertTrue(fs.exists(path("d/good/f")));
    intercept(FileNotFoundException.class, () -> fs.open(path("d/pipe")));
    assertEquals(5, fs.listStatus(path("d")).length);
    assertTrue(fs.delete(path("d"), true));
    assertEquals("f\nf", sh("ls $WORK/out; ls kept"));
  }

  @Test
  public void snapshotsAreReadable() throws Exception {
    sh("mkdir -p d/e $M/past; echo -n old >d/e/f; $DFS snapshot create " + dir + " s; rm -r d;"
        + "$DFS mount -d -o subdir=" + dir + "/.snapshot/s $M/past");
    assertEquals("old", get(fs, path(".snapshot/s/d/e/f")));
    assertEquals(1, fs.listStatus(path(".snapshot")).length);
    String id = Mount.attribute(Paths.get(MOUNTS, "past", ".dfs"), "mount").split(" ")[1];
    Path file = new Path("dfs", id, "/d/e/f");
    assertEquals("old", get(file.getFileSystem(conf("past")), file));
  }

  @Test
  public void namesAreUtf8InEveryLocale() throws Exception {
    String[] names = {"a:b %41?#", String.format("%255s", "").replace(' ', 'n'), "é", "日本 😀"};
    for (String name : names) {
      put(fs, path("tmp"), name);
      assertTrue(fs.rename(path("tmp"), path(name)));
    }
    assertArrayEquals(names,
        Stream.of(fs.listStatus(path(""))).map(status -> status.getPath().getName()).toArray());
    assertEquals("é", sh("cat $'\\xc3\\xa9'; ln -s ./$'\\xc3\\xa9' link; touch $'\\xe9'"));
    assertEquals("é", get(fs, path("link")));
    intercept(IOException.class, "not UTF-8", () -> fs.listStatus(path("")));
    assertTrue(fs.delete(path(""), true));
  }
}
