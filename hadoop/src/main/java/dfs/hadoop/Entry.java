package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.nio.file.AccessMode;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.GroupPrincipal;
import java.nio.file.attribute.PosixFileAttributeView;
import java.nio.file.attribute.UserPrincipalLookupService;
import java.nio.file.attribute.UserPrincipalNotFoundException;
import java.security.Principal;
import java.util.Map;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.permission.FsPermission;

/** A path on a mount with no links among its parents, and what lstat(2) has found there. */
final class Entry {
  static final int STICKY = 01000;
  private static final int SETGID = 02000;
  private static final int TYPE = 0170000;

  final Path path;
  /** The type and permission bits, or 0 if the entry is missing. */
  final int mode;
  final int uid;

  Entry(Path path, int mode, int uid) {
    this.path = path;
    this.mode = mode;
    this.uid = uid;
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
    return path;
  }

  void checkAccess(AccessMode... modes) throws IOException {
    path.getFileSystem().provider().checkAccess(path, modes);
  }

  /** Sets the bits that Hadoop knows. A directory keeps setgid. */
  void setPermission(FsPermission permission) throws IOException {
    int wanted = permission.toShort() | (isDirectory() ? mode & SETGID : 0);
    if (!exists() || wanted != (mode & ~TYPE)) {
      Files.setAttribute(path, "unix:mode", wanted);
    }
  }

  void setOwner(String user, String group) throws IOException {
    UserPrincipalLookupService accounts = path.getFileSystem().getUserPrincipalLookupService();
    PosixFileAttributeView view =
        Files.getFileAttributeView(path, PosixFileAttributeView.class, NOFOLLOW_LINKS);
    try {
      GroupPrincipal newGroup = group == null ? null : accounts.lookupPrincipalByGroupName(group);
      if (user != null) {
        view.setOwner(accounts.lookupPrincipalByName(user));
      }
      if (newGroup != null) {
        view.setGroup(newGroup);
      }
    } catch (UserPrincipalNotFoundException e) {
      throw new IOException("this machine has no user or group " + e.getName(), e);
    }
  }

  FileStatus status(org.apache.hadoop.fs.Path name) throws IOException {
    if (!exists()) {
      throw new NoSuchFileException(path.toString());
    }
    Map<String, Object> stat = Files.readAttributes(
        path, "posix:size,lastModifiedTime,lastAccessTime,owner,group", NOFOLLOW_LINKS);
    Layout layout = isFile() ? Layout.of(path) : new Layout(0, 0);
    String target = isLink() ? Names.text(Files.readSymbolicLink(path)) : null;
    return new FileStatus(isFile() ? (Long) stat.get("size") : 0, isDirectory(),
        layout.replication, layout.chunkSize,
        ((FileTime) stat.get("lastModifiedTime")).toMillis(),
        ((FileTime) stat.get("lastAccessTime")).toMillis(),
        new FsPermission((short) (mode & 01777)),
        ((Principal) stat.get("owner")).getName(), ((Principal) stat.get("group")).getName(),
        target == null ? null : new org.apache.hadoop.fs.Path(null, null, target), name);
  }
}
