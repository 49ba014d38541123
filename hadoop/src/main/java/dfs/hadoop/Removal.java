package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.AccessMode;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.DirectoryStream;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.SecureDirectoryStream;
import java.nio.file.attribute.BasicFileAttributeView;
import java.util.UUID;
import org.apache.hadoop.security.AccessControlException;

/** Deletes a tree, after checking that all of it can be deleted. It follows no links. */
final class Removal {
  /** This and a UUID name a tree while it is being deleted. */
  static final String PREFIX = ".dfs-deleting-";
  /** Calls that are already inside the tree may still add files to it. */
  private static final int MAX_PASSES = 5;

  private Removal() {}

  /** Takes a directory whose rmdir has failed only because it has entries, or a leftover. */
  static void tree(Mount mount, Entry top) throws IOException {
    check(mount, top);
    // Under its old name, another client could read or commit a half-deleted directory.
    Entry hidden = top.parent.child(Paths.get(PREFIX + UUID.randomUUID()));
    mount.rename(top, hidden, false);
    for (int pass = 1; ; pass++) {
      try {
        Entry moved = hidden.again();
        if (moved.isDirectory()) { // A link may have replaced it during the check.
          try (DirectoryStream<Path> dir = moved.list()) {
            empty((SecureDirectoryStream<Path>) dir);
          }
        }
        Files.delete(hidden.guarded());
        return;
      } catch (FileSystemException | DirectoryIteratorException e) {
        if (!hidden.again().exists()) {
          return; // Another client has deleted or moved a parent.
        } else if (pass == MAX_PASSES) {
          throw new IOException(
              "a delete has left the rest of a tree in " + hidden.path.normalize(), e);
        }
      }
    }
  }

  private static void check(Mount mount, Entry dir) throws IOException {
    boolean sticky = (dir.mode & Entry.STICKY) != 0 && mount.uid != 0 && mount.uid != dir.uid;
    try (DirectoryStream<Path> children = Files.newDirectoryStream(dir.guarded())) {
      String obstacle = Mount.attribute(dir.guarded(), "obstacle");
      if (!obstacle.isEmpty()) {
        throw new AccessControlException("cannot delete " + dir.path.normalize() + ": " + obstacle);
      }
      for (Path path : children) { // On an idmapped mount, only the kernel knows the user.
        dir.checkAccess(AccessMode.WRITE, AccessMode.EXECUTE);
        Entry child = dir.child(path);
        if (sticky && child.exists() && child.uid != mount.uid) {
          throw new AccessDeniedException(path.toString());
        } else if (child.isDirectory()) {
          check(mount, child);
        }
      }
    } catch (FileSystemException | DirectoryIteratorException e) {
      if (dir.isCurrent()) { // Otherwise another client has moved it.
        throw e;
      }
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
