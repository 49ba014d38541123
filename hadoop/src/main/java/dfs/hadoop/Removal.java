package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.AccessMode;
import java.nio.file.DirectoryNotEmptyException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.SecureDirectoryStream;
import java.nio.file.attribute.BasicFileAttributeView;

/** Deletes a tree, after checking that permissions allow all of it. It follows no links. */
final class Removal {
  /** Tasks that are being killed may still add files to the tree. */
  private static final int MAX_PASSES = 5;

  private Removal() {}

  static void tree(Mount mount, Entry top) throws IOException {
    for (int pass = 1; ; pass++) {
      try {
        checkAndRemove(mount, top);
        return;
      } catch (DirectoryNotEmptyException e) {
        if (pass == MAX_PASSES) {
          throw e;
        }
      }
    }
  }

  private static void checkAndRemove(Mount mount, Entry top) throws IOException {
    int uid = (Integer) Files.getAttribute(Paths.get("/proc/self"), "unix:uid");
    check(mount, uid, mount.entry(top.path.getParent()), top);
    try (DirectoryStream<Path> dir = Files.newDirectoryStream(top.path)) {
      if (mount.entry(top.path).isDirectory()) { // A link may have replaced it during the check.
        empty((SecureDirectoryStream<Path>) dir);
      }
    }
    Files.delete(top.path);
  }

  private static void check(Mount mount, int uid, Entry parent, Entry entry) throws IOException {
    if (entry.exists() && (parent.mode & Entry.STICKY) != 0
        && uid != 0 && uid != parent.uid && uid != entry.uid) {
      throw new AccessDeniedException(entry.path.toString());
    }
    try {
      parent.checkAccess(AccessMode.WRITE, AccessMode.EXECUTE);
      if (entry.isDirectory()) {
        try (DirectoryStream<Path> dir = Files.newDirectoryStream(entry.path)) {
          for (Path child : dir) {
            check(mount, uid, entry, mount.entry(child));
          }
        }
      }
    } catch (NoSuchFileException ignored) {
      // Another client has removed it.
    }
  }

  /** Works relative to open directories, so that no concurrent rename can redirect it. */
  private static void empty(SecureDirectoryStream<Path> dir) throws IOException {
    for (Path child : dir) {
      Path name = child.getFileName();
      try {
        if (dir.getFileAttributeView(name, BasicFileAttributeView.class, NOFOLLOW_LINKS)
            .readAttributes().isDirectory()) {
          try (SecureDirectoryStream<Path> below = dir.newDirectoryStream(name, NOFOLLOW_LINKS)) {
            empty(below);
          }
          dir.deleteDirectory(name);
        } else {
          dir.deleteFile(name);
        }
      } catch (NoSuchFileException ignored) {
        // Another client has removed it.
      }
    }
  }
}
