package dfs.hadoop;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.DirectoryStream;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import org.apache.hadoop.conf.Configuration;

/** Finishes the recursive deletes of processes that have died. It is safe for concurrent use. */
final class Leftovers {
  private static final Pattern NAME = Pattern.compile(
      Pattern.quote(Removal.PREFIX) + "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}");
  private static final int MAX_REMEMBERED = 1000;

  /** A job that deletes each partition of a table must not list the table each time. */
  private final Map<Path, Long> sweptAt = new ConcurrentHashMap<>();

  /** Removes the user's old leftovers from a directory, as far as it can. */
  void sweep(Mount mount, Entry dir, Configuration conf) {
    long age = conf.getTimeDuration("fs.dfs.leftover-age", 1, HOURS, MILLISECONDS);
    long now = System.currentTimeMillis();
    if (age < 0 || now - sweptAt.getOrDefault(dir.path, 0L) < age) {
      return;
    } else if (sweptAt.size() >= MAX_REMEMBERED) {
      sweptAt.clear();
    }
    sweptAt.put(dir.path, now);
    for (Path path : find(dir)) {
      try {
        Entry entry = dir.child(path);
        if (entry.isDirectory() && entry.uid == mount.uid
            && now - entry.changedAt().toMillis() >= age) { // The rename has set that time.
          Removal.tree(mount, entry);
        }
      } catch (IOException | DirectoryIteratorException ignored) {
        // It is protected, or another job has taken it. The caller's own delete has succeeded.
      }
    }
  }

  private static List<Path> find(Entry dir) {
    List<Path> found = new ArrayList<>();
    try (DirectoryStream<Path> children = dir.list()) {
      for (Path child : children) {
        String name = child.getFileName().toString();
        if (NAME.matcher(name).matches()) {
          found.add(child);
        } else if (name.charAt(0) > '.') {
          break; // A mount lists names in byte order.
        }
      }
    } catch (IOException | DirectoryIteratorException ignored) {
      // A user may delete in a directory without the permission to list it.
    }
    return found;
  }
}
