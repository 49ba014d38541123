package dfs.hadoop;

import static java.nio.file.StandardOpenOption.CREATE_NEW;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.AccessMode;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.EnumSet;
import java.util.Scanner;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.permission.FsCreateModes;
import org.apache.hadoop.fs.permission.FsPermission;

/** Creates files and directories. As in HDFS, a default ACL or Hadoop's umask limits the mode. */
final class Creation {
  private interface Maker<T> {
    T make(Path path, FileAttribute<?> mode) throws IOException;
  }

  private final Mount mount;
  private final FsPermission umask;
  private FileChannel opened;

  Creation(Mount mount, Configuration conf) {
    this.mount = mount;
    this.umask = FsPermission.getUMask(conf);
  }

  /** Creates a directory and its parents, unless they exist. It returns what then has the name. */
  Entry directory(Entry dir, FsPermission permission) throws IOException {
    if (dir.isDirectory()) {
      return dir;
    }
    Entry place = withParents(dir, permission);
    try {
      make(place, permission, Files::createDirectory);
    } catch (java.nio.file.FileAlreadyExistsException e) {
      if (!place.again().isDirectory()) {
        throw e;
      }
    }
    return place.again();
  }

  /** Creates and commits a file. Those who have an overwritten file open keep the old one. */
  FileChannel file(Entry file, FsPermission permission, boolean overwrite, boolean parents)
      throws IOException {
    try {
      return mount.commit(m -> {
        Entry place = parents ? withParents(file, FsPermission.getDirDefault()) : file;
        while (opened == null) {
          try {
            opened = make(place, permission,
                (path, mode) -> FileChannel.open(path, EnumSet.of(CREATE_NEW, WRITE), mode));
          } catch (java.nio.file.FileAlreadyExistsException e) {
            if (!overwrite || !unlink(place.again())) {
              throw e;
            }
          }
        }
        return Output.lock(opened, file.path, true);
      });
    } catch (IOException e) {
      if (opened != null) {
        opened.close();
      }
      throw e;
    }
  }

  /** Removes a file that the user may overwrite. It returns false for a directory. */
  private static boolean unlink(Entry old) throws IOException {
    try {
      if (old.isDirectory()) {
        return false;
      } else if (old.isFile()) {
        old.checkAccess(AccessMode.WRITE);
      }
      Files.delete(old.guarded());
      return true;
    } catch (NoSuchFileException e) {
      return true;
    }
  }

  /** Creates the missing parents of an entry, and returns it as found in them. */
  private Entry withParents(Entry child, FsPermission permission) throws IOException {
    if (child.parent == null || child.parent.isDirectory()) {
      return child;
    }
    FsPermission modes = FsCreateModes.applyUMask(permission, umask);
    FsPermission usable = FsCreateModes.create(new FsPermission((short) (modes.toShort() | 0300)),
        new FsPermission((short) (modes.getUnmasked().toShort() | 0300)));
    return directory(child.parent, usable).child(child.path);
  }

  /** Sets the mode in the same step. A later chmod could hit another writer's file. */
  private <T> T make(Entry place, FsPermission permission, Maker<T> maker) throws IOException {
    Path path = place.guarded();
    FsPermission modes = FsCreateModes.applyUMask(permission, umask);
    int mode = modes.getUnmasked().toShort();
    // On Java 8, a pending interrupt would fail a read through a channel.
    try (Scanner status = new Scanner(new FileInputStream("/proc/self/status"), "UTF-8")) {
      String own = status.findWithinHorizon("(?<=\nUmask:\t)\\d+", 0);
      if (own == null || (mode & 0777 & ~Integer.parseInt(own, 8)) != modes.toShort()) {
        path = Names.marked(path, String.format("mode-%o-%o", mode, mode & ~modes.toShort()));
      }
    }
    String bits = new FsPermission((short) (mode & 0777)).toString();
    return maker.make(path,
        PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString(bits)));
  }
}
