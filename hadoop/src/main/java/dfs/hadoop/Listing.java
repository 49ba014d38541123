package dfs.hadoop;

import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.FileSystemException;
import java.nio.file.NoSuchFileException;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.security.AccessControlException;

/** Lists a directory that others may be changing, in HDFS's order: by the bytes of the names. */
final class Listing {
  /** In a directory that never rests, the last pass omits the entries that have vanished. */
  private static final int MAX_PASSES = 5;

  private Listing() {}

  /** Takes a qualified path. It starts again if the directory is moved or replaced meanwhile. */
  static FileStatus[] of(Mount mount, Path path) throws IOException {
    while (true) {
      Entry dir = resolve(mount, path);
      if (!dir.isDirectory()) {
        return new FileStatus[] {status(mount, path)};
      }
      try {
        FileStatus[] all = entries(mount, path, dir);
        if (dir.isCurrent()) {
          return all;
        }
      } catch (FileSystemException | DirectoryIteratorException e) {
        if (dir.isCurrent()) {
          throw e;
        }
      }
    }
  }

  /** Describes one path. It starts again if the entry vanishes, since another may be there now. */
  static FileStatus status(Mount mount, Path path) throws IOException {
    while (true) {
      Entry found = resolve(mount, path);
      Entry described = found.exists() ? found.described() : found;
      if (described.exists() == found.exists()) {
        return described.status(path);
      }
    }
  }

  /** An entry that vanishes may have been renamed, so another pass looks for new names. */
  private static FileStatus[] entries(Mount mount, Path path, Entry dir) throws IOException {
    Map<java.nio.file.Path, FileStatus> found = new HashMap<>();
    List<java.nio.file.Path> names = dir.names();
    for (int pass = 1; ; pass++) {
      Set<java.nio.file.Path> vanished = new HashSet<>();
      for (java.nio.file.Path name : names) {
        try {
          if (!found.containsKey(name)) {
            Path child = new Path(path.toUri().getScheme(), path.toUri().getAuthority(),
                path.toUri().getPath() + "/" + Names.text(name));
            Entry entry = dir.describedChild(name);
            found.put(name, (entry.isLink() ? follow(mount, child, entry) : entry).status(child));
          }
        } catch (NoSuchFileException e) {
          vanished.add(name);
        }
      }
      List<java.nio.file.Path> next = vanished.isEmpty() ? names : dir.names();
      if (vanished.isEmpty() || pass >= MAX_PASSES && Collections.disjoint(vanished, next)) {
        return names.stream().map(found::get).filter(Objects::nonNull).toArray(FileStatus[]::new);
      } else if (pass == 20 * MAX_PASSES) {
        throw new IOException("cannot list " + path + ": its entries keep vanishing and returning");
      }
      names = next;
    }
  }

  /** Returns a link's target, or the link if it leads nowhere or would make a walk endless. */
  private static Entry follow(Mount mount, Path name, Entry link) throws IOException {
    try {
      Entry target = resolve(mount, name).described();
      for (Path up = name.getParent(); up != null && target.isDirectory(); up = up.getParent()) {
        if (resolve(mount, up).path.startsWith(target.path)) {
          return link;
        }
      }
      return target.exists() ? target : link;
    } catch (AccessControlException | AccessDeniedException | ParentNotDirectoryException e) {
      return link;
    }
  }

  private static Entry resolve(Mount mount, Path path) throws IOException {
    return mount.resolve(path.toUri().getPath(), true);
  }
}
