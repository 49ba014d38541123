package dfs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.nio.file.AccessDeniedException;
import java.nio.file.DirectoryNotEmptyException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.UserDefinedFileAttributeView;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.security.AccessControlException;

/** One mount of a cluster, until it is unmounted. fusefs/hadoop.go is the other side. */
final class Mount {
  /** Work on a mount. */
  interface Call<T> {
    T on(Mount mount) throws IOException;
  }

  private static final int MAX_LINKS = 40;
  private static final int MAX_WALKS = 100;
  private static final int MAX_ATTRIBUTE_BYTES = 16 << 10;
  /** The latest probe of each mount point. A hung mount thus takes only one thread. */
  private static final Map<String, FutureTask<Mount>> PROBES = new ConcurrentHashMap<>();

  /** The cluster's id, followed by "-INODE" if only a directory of the cluster is mounted. */
  final String id;
  /** The mounted directory, by way of the anchor, so that no path works after an unmount. */
  final Path root;
  /** The process's user. */
  final int uid = (Integer) Files.getAttribute(Paths.get("/proc/self"), "unix:uid");
  /** A directory that no other mount has. */
  private final Path anchor;
  private final List<String> names;
  private final Object device;
  /** False for a mount of release 0.8.0 or earlier, which can guard only against leaving it. */
  private final boolean checksInodes;

  private Mount(String dir) throws IOException {
    Path virtual = Paths.get(dir.startsWith("/") ? "/" : ".");
    for (String name : (dir + "/.dfs").split("/")) {
      virtual = Names.child(virtual, name);
    }
    if (!Files.isDirectory(virtual)) {
      throw new IOException("not the top directory of a working dfs mount that this user may use");
    }
    try {
      names = new ArrayList<>(Arrays.asList(attribute(virtual, "mount").split(" ")));
    } catch (FileSystemException e) {
      throw new IOException("the mount has died, or its release is too old (upgrade dfs, and run"
          + " 'dfs mount --restart'): " + e.getReason(), e);
    }
    anchor = virtual.resolve(names.remove(0));
    root = anchor.resolve("../..");
    id = names.get(0);
    device = Files.getAttribute(root, "unix:dev");
    checksInodes = !Files.notExists(anchor.resolve(selfLink("")), NOFOLLOW_LINKS);
  }

  /** Finds a mount by its id or a master's address. With null, it fails with a list of all. */
  static Mount find(Configuration conf, String cluster) throws IOException {
    Collection<String> named = conf.getTrimmedStringCollection("fs.dfs.mount");
    LinkedList<String> dirs = new LinkedList<>(named.isEmpty() ? mountPoints() : named);
    Map<String, FutureTask<Mount>> probes = new HashMap<>();
    List<String> seen = new ArrayList<>();
    while (!dirs.isEmpty()) {
      String dir = dirs.remove();
      try {
        Mount mount = dirs.isEmpty()
            ? new Mount(dir) : probes.computeIfAbsent(dir, Mount::probe).get(1, TimeUnit.SECONDS);
        if (mount.names.stream().anyMatch(name -> name.equalsIgnoreCase(cluster))) {
          return mount;
        }
        seen.add(dir + ": cluster " + mount.id);
      } catch (IOException e) {
        seen.add(dir + ": " + e.getMessage());
      } catch (ExecutionException e) {
        seen.add(dir + ": " + e.getCause().getMessage());
      } catch (TimeoutException e) {
        dirs.add(dir);
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        throw new InterruptedIOException("interrupted while waiting for the mount on " + dir);
      }
    }
    throw new IOException(cluster == null
        ? "dfs:/// could mean another cluster on each machine; name one of " + seen
            + " in the URL or in fs.defaultFS, as in dfs://ID/"
        : "no mount of the cluster " + cluster + " is among " + seen + "; mount it, or set"
            + " fs.dfs.mount to its mount point and fs.dfs.cluster.NAME to its id");
  }

  private static FutureTask<Mount> probe(String dir) {
    FutureTask<Mount> fresh = new FutureTask<>(() -> new Mount(dir));
    FutureTask<Mount> task = PROBES.merge(dir, fresh, (old, next) -> old.isDone() ? next : old);
    Thread thread = new Thread(task, "dfs probe of " + dir); // A task runs only once.
    thread.setDaemon(true);
    thread.start();
    return task;
  }

  private static List<String> mountPoints() throws IOException {
    String table = new String(Files.readAllBytes(Paths.get("/proc/self/mounts")), UTF_8);
    return Stream.of(table.split("\n")).map(line -> line.split(" "))
        .filter(fields -> fields[2].equals("fuse.dfs"))
        .sorted(Comparator.comparing(fields -> fields[3].startsWith("ro")))
        .map(fields -> fields[1].replace("\\040", " ").replace("\\134", "\\"))
        .collect(Collectors.toList());
  }

  /** Reads the extended attribute user.dfs.NAME, for which Java opens the file. */
  static String attribute(Path path, String name) throws IOException {
    ByteBuffer value = ByteBuffer.allocate(MAX_ATTRIBUTE_BYTES);
    int n = Files.getFileAttributeView(path, UserDefinedFileAttributeView.class, NOFOLLOW_LINKS)
        .read("dfs." + name, value);
    return new String(value.array(), 0, n, UTF_8);
  }

  /** Reads a numeric attribute of the mount itself. */
  long number(String name) throws IOException {
    return Long.parseLong(attribute(anchor, name));
  }

  boolean isMounted() {
    return Files.isDirectory(anchor);
  }

  void checkMounted() throws IOException {
    if (!isMounted()) {
      throw new IOException("the mount on " + anchor.getParent().getParent() + " has ended");
    }
  }

  /** Makes changes, and returns once the masters have committed them. */
  <T> T commit(Call<T> changes) throws IOException {
    long lostBefore = number("lost");
    T result = changes.on(this);
    long lost = number("commit");
    if (lost != 0 && lost != lostBefore) {
      throw new IOException("the mount has lost directory changes, perhaps this one; see its log");
    }
    return result;
  }

  /** Describes an entry, which may be missing or a link. The root's parent is null. */
  Entry entry(Entry parent, Path path, String attributes) throws IOException {
    try {
      Map<String, Object> stat =
          Files.readAttributes(guard(parent, path), attributes, NOFOLLOW_LINKS);
      if (!device.equals(stat.get("dev"))) {
        throw new AccessControlException("another file system is mounted on " + path.normalize());
      }
      return new Entry(this, parent, path, stat);
    } catch (NoSuchFileException e) {
      checkMounted();
      return new Entry(this, parent, path, Collections.emptyMap());
    }
  }

  /** Inserts the self link, so that a system call finds nothing unless it passes through parent. */
  Path guard(Entry parent, Path path) {
    if (parent == null) {
      return root;
    }
    String self = selfLink(checksInodes ? Long.toUnsignedString(parent.inode) : "");
    return parent.path.resolve(self).resolve(path.getFileName());
  }

  private String selfLink(String inode) {
    return String.format("%-256s", anchor.getFileName() + " " + inode);
  }

  /** Marks a path for a call that would follow its last name. The mount then refuses a link. */
  Path unlessLink(Path path) throws IOException {
    return checksInodes && !path.equals(root) ? Names.marked(path, "nolink") : path;
  }

  /** Resolves a path of the cluster. The kernel would follow links and ".." to the local disk. */
  Entry resolve(String path, boolean followLast) throws IOException {
    return resolve(path, followLast, true);
  }

  /** Without anyLink, it refuses links that belong neither to the process's user nor to root. */
  Entry resolve(String path, boolean followLast, boolean anyLink) throws IOException {
    for (int walks = 0; walks < MAX_WALKS; walks++) {
      Entry found = walk(path, followLast, anyLink);
      if (found != null) {
        return found;
      }
    }
    throw new IOException("the directories or links of " + path + " keep being replaced");
  }

  /** Returns null if a directory or a link is replaced while the walk uses it. */
  private Entry walk(String path, boolean followLast, boolean anyLink) throws IOException {
    LinkedList<String> rest = new LinkedList<>(Arrays.asList(path.split("/")));
    Entry top = entry(null, root, Entry.BRIEF);
    Entry at = top;
    int links = 0;
    while (!rest.isEmpty()) {
      String name = rest.remove();
      if (name.isEmpty() || name.equals(".")) {
        continue;
      } else if (at.exists() && !at.isDirectory()) {
        throw new ParentNotDirectoryException("a parent of " + path + " is not a directory");
      } else if (at.path.equals(root) && (name.equals("..") || name.equals(".dfs"))) {
        throw new AccessControlException(path + " leads out of the cluster's files");
      }
      at = name.equals("..") ? at.parent : at.child(Names.child(at.path, name));
      if (at.isMisplaced()) {
        return null;
      } else if (at.isLink() && (followLast || !rest.isEmpty())) {
        String target = at.target();
        if (target == null) {
          return null;
        } else if (++links > MAX_LINKS || target.startsWith("/") && id.contains("-")) {
          throw new AccessControlException(path + " has links that loop or leave the mount");
        } else if (!anyLink && at.uid != uid && at.uid != 0) {
          throw new AccessControlException(path + " leads through another user's symbolic link");
        }
        rest.addAll(0, Arrays.asList(target.split("/")));
        at = target.startsWith("/") ? top : at.parent;
      }
    }
    return at;
  }

  /** Renames in one step. Without replace, the marked name makes the mount refuse a taken one. */
  void rename(Entry from, Entry to, boolean replace) throws IOException {
    Path target = replace ? to.guarded() : Names.marked(to.guarded(), "noreplace");
    Files.move(from.guarded(), target, StandardCopyOption.ATOMIC_MOVE);
    to.restoreName();
  }

  /** Converts an error of java.nio to the one that Hadoop's callers expect. */
  IOException translate(String path, FileSystemException e) throws IOException {
    checkMounted();
    IOException result;
    if (e instanceof NoSuchFileException) {
      result = new FileNotFoundException(path + ": No such file or directory");
    } else if (e instanceof java.nio.file.FileAlreadyExistsException) {
      result = new FileAlreadyExistsException(path + " already exists");
    } else if (e instanceof DirectoryNotEmptyException) {
      return new PathIsNotEmptyDirectoryException(path);
    } else if (e instanceof AccessDeniedException || isNotPermitted(e)) {
      String reason = e.getReason() == null ? "" : " (" + e.getReason() + ")";
      result = new AccessControlException("Permission denied: " + path + reason);
    } else {
      result = new IOException(path + ": " + (e.getReason() == null ? e : e.getReason()));
    }
    result.initCause(e);
    return result;
  }

  /** Java shows EPERM only as a text in the locale's language. The anchor supplies a sample. */
  private boolean isNotPermitted(FileSystemException e) throws IOException {
    try {
      Files.setAttribute(anchor, "unix:mode", 0);
      return false;
    } catch (FileSystemException sample) {
      return e.getReason() != null && e.getReason().equals(sample.getReason());
    }
  }
}
