package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.nio.file.AccessMode;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.NotLinkException;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.GroupPrincipal;
import java.nio.file.attribute.PosixFileAttributeView;
import java.nio.file.attribute.UserPrincipalLookupService;
import java.nio.file.attribute.UserPrincipalNotFoundException;
import java.security.Principal;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * A path on a mount with no links among its parents, and what lstat(2) has found there. Its calls
 * reach only the directory in which it was found, even if a link replaces a parent.
 */
final class Entry {
  /** The attributes of every entry. */
  static final String BRIEF = "unix:mode,uid,dev,ino,ctime";
  /** All that a FileStatus needs. */
  private static final String FULL = BRIEF + ",size,lastModifiedTime,lastAccessTime,owner,group";
  static final int STICKY = 01000;
  private static final int SETGID = 02000;
  private static final int TYPE = 0170000;

  /** It is null for the root. */
  final Entry parent;
  final Path path;
  /** The type and permission bits, or 0 if the entry is missing. */
  final int mode;
  final int uid;
  /** It is 0 if the entry is missing. */
  final long inode;
  private final Mount mount;
  private final Map<String, Object> stat;

  Entry(Mount mount, Entry parent, Path path, Map<String, Object> stat) {
    this.mount = mount;
    this.parent = parent;
    this.path = path;
    this.stat = stat;
    mode = (Integer) stat.getOrDefault("mode", 0);
    uid = (Integer) stat.getOrDefault("uid", 0);
    inode = (Long) stat.getOrDefault("ino", 0L);
  }

  /** Looks the last name of a path up in this directory. */
  Entry child(Path name) throws IOException {
    return mount.entry(this, path.resolve(name.getFileName()), BRIEF);
  }

  /** Is like child, with all that a FileStatus needs. */
  Entry describedChild(Path name) throws IOException {
    return mount.entry(this, path.resolve(name.getFileName()), FULL);
  }

  /** Returns what has the name now. */
  Entry again() throws IOException {
    return mount.entry(parent, path, BRIEF);
  }

  /** Is like again, with all that a FileStatus needs. */
  Entry described() throws IOException {
    return mount.entry(parent, path, FULL);
  }

  boolean exists() {
    return mode != 0;
  }

  boolean isDirectory() {
    return (mode & TYPE) == 0040000;
  }

  boolean isFile() {
    return (mode & TYPE) == 0100000;
  }

  boolean isLink() {
    return (mode & TYPE) == 0120000;
  }

  /** Returns the path for an open, which would block on a FIFO. */
  Path file() throws IOException {
    if (exists() && !isFile()) {
      throw new FileNotFoundException("Path is not a file: " + path.normalize());
    }
    return guarded();
  }

  Path guarded() {
    return mount.guard(parent, path);
  }

  DirectoryStream<Path> list() throws IOException {
    return Files.newDirectoryStream(mount.guard(this, path.resolve(".")));
  }

  List<Path> names() throws IOException {
    List<Path> names = new ArrayList<>();
    try (DirectoryStream<Path> children = list()) {
      children.forEach(child -> names.add(child.getFileName()));
    }
    return names;
  }

  /** Reports whether the path still leads to the same inode. */
  boolean isCurrent() throws IOException {
    return exists() && inode == again().inode;
  }

  /** Reports whether the entry may be missing only because its directory has left the path. */
  boolean isMisplaced() throws IOException {
    return !exists() && parent != null && parent.exists() && !parent.isCurrent();
  }

  /** Returns a link's target, or null if it may be another link's. A rename changes the ctime. */
  String target() throws IOException {
    try {
      Path target = Files.readSymbolicLink(guarded());
      Entry now = again();
      boolean same = now.inode == inode && now.changedAt().equals(changedAt());
      return same ? Names.text(target) : null;
    } catch (NoSuchFileException | NotLinkException e) {
      return null;
    }
  }

  /** Follows the use of a marked name. The kernel learns a directory's real name by a lookup. */
  void restoreName() {
    Files.exists(guarded(), NOFOLLOW_LINKS);
  }

  FileTime changedAt() {
    return (FileTime) stat.get("ctime");
  }

  void checkAccess(AccessMode... modes) throws IOException {
    path.getFileSystem().provider().checkAccess(guarded(), modes);
  }

  /** Sets the bits that Hadoop knows. A directory keeps setgid. */
  void setPermission(FsPermission permission) throws IOException {
    int wanted = permission.toShort() | (isDirectory() ? mode & SETGID : 0);
    if (exists() && uid == mount.uid && uid != 0 && (mode & 0400) == 0) {
      try { // NOFOLLOW_LINKS needs read permission.
        Files.setAttribute(mount.unlessLink(guarded()), "unix:mode", wanted);
      } finally {
        restoreName();
      }
    } else if (!exists() || wanted != (mode & ~TYPE)) {
      Files.setAttribute(isDirectory() ? guarded() : file(), "unix:mode", wanted, NOFOLLOW_LINKS);
    }
  }

  void setOwner(String user, String group) throws IOException {
    UserPrincipalLookupService accounts = path.getFileSystem().getUserPrincipalLookupService();
    PosixFileAttributeView view =
        Files.getFileAttributeView(guarded(), PosixFileAttributeView.class, NOFOLLOW_LINKS);
    GroupPrincipal newGroup;
    try {
      newGroup = group == null ? null : accounts.lookupPrincipalByGroupName(group);
    } catch (UserPrincipalNotFoundException e) { // On Java 25, it does not have the name.
      throw new IOException("this machine has no group " + group, e);
    }
    if (user != null) {
      try {
        view.setOwner(accounts.lookupPrincipalByName(user));
      } catch (UserPrincipalNotFoundException e) {
        throw new IOException("this machine has no user " + user, e);
      }
    }
    if (newGroup != null) {
      view.setGroup(newGroup);
    }
  }

  ContentSummary summary(org.apache.hadoop.fs.Path name) throws IOException {
    ContentSummary.Builder totals = new ContentSummary.Builder();
    if (!isDirectory()) {
      FileStatus file = described().status(name);
      if (file.getLen() > Long.MAX_VALUE / Math.max(1, file.getReplication())) {
        throw new IOException(name + " is too large to count: 8 EiB or more with its replicas");
      }
      long space = file.getLen() * file.getReplication();
      return totals.fileCount(1).length(file.getLen()).spaceConsumed(space).build();
    }
    String[] fields = Mount.attribute(guarded(), "summary").split(" ");
    long[] n = Stream.of(fields).mapToLong(Long::parseLong).toArray();
    return totals.directoryCount(n[0]).fileCount(n[1]).length(n[2]).spaceConsumed(n[3])
        .quota(n[4]).spaceQuota(n[5]).build();
  }

  /** Needs a described entry. */
  FileStatus status(org.apache.hadoop.fs.Path name) throws IOException {
    if (!exists()) {
      throw new NoSuchFileException(path.toString());
    }
    Layout layout = isFile() ? Layout.of(guarded()) : new Layout(0, 0);
    String target = isLink() ? Names.text(Files.readSymbolicLink(guarded())) : null;
    return new FileStatus(isFile() ? (Long) stat.get("size") : 0, isDirectory(),
        layout.replication, layout.chunkSize,
        ((FileTime) stat.get("lastModifiedTime")).toMillis(),
        ((FileTime) stat.get("lastAccessTime")).toMillis(),
        new FsPermission((short) (mode & 01777)),
        ((Principal) stat.get("owner")).getName(), ((Principal) stat.get("group")).getName(),
        target == null ? null : new org.apache.hadoop.fs.Path(null, null, target), name);
  }
}
