package dfs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.nio.channels.FileChannel;
import java.nio.file.AccessMode;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.DirectoryNotEmptyException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.attribute.BasicFileAttributeView;
import java.nio.file.attribute.FileTime;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsServerDefaults;
import org.apache.hadoop.fs.FsStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.util.DataChecksum;
import org.apache.hadoop.util.Progressable;

/**
 * Hadoop's file system for dfs://, on this machine's mount. It acts as the process's user, and is
 * safe for concurrent use. A change is committed when its call returns (docs/design/hadoop.md).
 */
public final class DfsFileSystem extends FileSystem {
  private interface Update {
    void of(Entry entry) throws IOException;
  }

  private static final String IGNORE_USER = "fs.dfs.ignore-hadoop-user";
  private static final String UNSAFE_HBASE = "fs.dfs.unsafe-hbase-log";
  private static final List<String> CAPABILITIES = Arrays.asList(CommonPathCapabilities.FS_APPEND,
      CommonPathCapabilities.FS_TRUNCATE, CommonPathCapabilities.FS_PERMISSIONS);

  private final Leftovers leftovers = new Leftovers();
  private URI uri;
  private volatile Path workingDirectory;
  private volatile Mount lastMount;

  @Override
  public void initialize(URI name, Configuration conf) throws IOException {
    super.initialize(name, conf);
    setConf(conf);
    checkUser();
    String authority = name.getRawAuthority();
    uri = URI.create(name.getScheme() + "://" + (authority == null ? "/" : authority));
    lastMount = Mount.find(conf, clusterOf(name, conf));
    workingDirectory = getHomeDirectory();
  }

  /** Returns the id or address that a URL means, or null. FileContext applies no default itself. */
  private static String clusterOf(URI name, Configuration conf) {
    String cluster = name.getAuthority();
    if (cluster == null && name.getScheme().equalsIgnoreCase(getDefaultUri(conf).getScheme())) {
      cluster = getDefaultUri(conf).getAuthority();
    }
    for (Map.Entry<String, String> alias : conf.getPropsWithPrefix("fs.dfs.cluster.").entrySet()) {
      if (alias.getKey().equalsIgnoreCase(cluster)) {
        return alias.getValue().replace("\"", "").trim(); // .dfs/config has the id in quotes.
      }
    }
    return cluster;
  }

  private void checkUser() throws IOException {
    UserGroupInformation user = UserGroupInformation.getCurrentUser();
    String own = System.getProperty("user.name");
    if (user.getRealUser() != null) {
      throw new AccessControlException("dfs:// cannot act for the proxy user "
          + user.getUserName() + "; use WebHDFS");
    } else if (!user.getShortUserName().equals(own) && !getConf().getBoolean(IGNORE_USER, false)) {
      throw new AccessControlException("dfs:// acts as the process's user " + own + ", not as "
          + user.getUserName() + "; to accept that, set " + IGNORE_USER + " to true");
    }
  }

  /**
   * HBase assumes that recovering a log stops its writer. Only the stack identifies HBase: other
   * programs need hsync too, and may have HBase's settings or copy its files.
   */
  private void refuseHbaseLog(Path path) throws IOException {
    for (StackTraceElement caller : new Throwable().getStackTrace()) {
      if (caller.getClassName().startsWith("org.apache.hadoop.hbase.regionserver.wal.")
          && !getConf().getBoolean(UNSAFE_HBASE, false)) {
        throw new IOException("cannot write " + path + ": HBase is not supported, because dfs://"
            + " cannot fence a log's former writer; to move existing tables away at the risk of"
            + " losing writes, set " + UNSAFE_HBASE + " to true");
      }
    }
  }

  /** Runs a call on the cluster's mount. subject names the operands in errors. */
  private <T> T call(Object subject, Mount.Call<T> call) throws IOException {
    checkUser(); // An instance may have been passed to another user's thread.
    if (!lastMount.isMounted()) {
      lastMount = Mount.find(getConf(), lastMount.id);
    }
    Mount mount = lastMount;
    try {
      return call.on(mount);
    } catch (DirectoryIteratorException e) {
      throw new IOException("cannot list " + subject, e.getCause());
    } catch (FileSystemException e) {
      throw mount.translate(subject.toString(), e);
    }
  }

  private <T> T read(Path path, Mount.Call<T> call) throws IOException {
    statistics.incrementReadOps(1);
    try {
      return call(path, call);
    } catch (ParentNotDirectoryException e) {
      throw new FileNotFoundException(e.getMessage());
    }
  }

  private <T> T change(Object subject, Mount.Call<T> call) throws IOException {
    statistics.incrementWriteOps(1);
    return call(subject, mount -> mount.commit(call));
  }

  /** The shell's -chmod -R and -chown -R enter links, so those calls do not accept anyLink. */
  private void update(Path path, boolean anyLink, Update update) throws IOException {
    change(path, mount -> {
      update.of(mount.resolve(absolute(path), true, anyLink));
      return null;
    });
  }

  private String absolute(Path path) {
    return makeQualified(path).toUri().getPath();
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return read(path, mount -> Listing.status(mount, makeQualified(path)));
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    return read(path, mount -> Listing.of(mount, makeQualified(path)));
  }

  @Override
  public ContentSummary getContentSummary(Path path) throws IOException {
    return read(path, mount -> mount.resolve(absolute(path), true).summary(path));
  }

  @Override
  public BlockLocation[] getFileBlockLocations(FileStatus file, long start, long length)
      throws IOException {
    if (start < 0 || length < 0) {
      throw new IllegalArgumentException("Invalid start or len parameter");
    }
    boolean resolve = getConf().getBoolean("fs.dfs.resolve-hosts", false);
    return file == null ? null : read(file.getPath(), mount -> Layout.locate(
        mount.resolve(absolute(file.getPath()), true).guarded(), file, start, length, resolve));
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return new FSDataInputStream(
        read(path, mount -> new Input(mount.resolve(absolute(path), true).file(), statistics)));
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite,
      int bufferSize, short replication, long blockSize, Progressable progress) throws IOException {
    CreateFlag flag = overwrite ? CreateFlag.OVERWRITE : CreateFlag.CREATE;
    return write(path, permission, EnumSet.of(CreateFlag.CREATE, flag), true);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress,
      Options.ChecksumOpt checksum) throws IOException {
    return write(path, permission, flags, true);
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission,
      EnumSet<CreateFlag> flags, int bufferSize, short replication, long blockSize,
      Progressable progress) throws IOException {
    return write(path, permission, flags, false);
  }

  @Override
  public FSDataOutputStream append(Path path, int bufferSize, Progressable progress)
      throws IOException {
    return write(path, null, EnumSet.of(CreateFlag.APPEND), false);
  }

  private FSDataOutputStream write(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      boolean parents) throws IOException {
    CreateFlag.validate(flags);
    refuseHbaseLog(path);
    statistics.incrementWriteOps(1);
    boolean overwrite = flags.contains(CreateFlag.OVERWRITE);
    boolean append = flags.contains(CreateFlag.APPEND);
    FsPermission mode = permission == null ? FsPermission.getFileDefault() : permission;
    return call(path, mount -> {
      Entry file = mount.resolve(absolute(path), overwrite || append);
      if (append && (file.exists() || !flags.contains(CreateFlag.CREATE))) {
        FileChannel channel = Output.open(file.file());
        return new FSDataOutputStream(new Output(channel), statistics, channel.position());
      } else if (file.isDirectory()) {
        throw new FileAlreadyExistsException(path + " already exists as a directory");
      }
      FileChannel channel = new Creation(mount, getConf()).file(file, mode, overwrite, parents);
      return new FSDataOutputStream(new Output(channel), statistics);
    });
  }

  @Override
  public boolean truncate(Path path, long length) throws IOException {
    update(path, true, file -> {
      try (FileChannel channel = Output.open(file.file())) {
        if (length < 0 || length > channel.size()) {
          throw new HadoopIllegalArgumentException(
              "Cannot truncate " + path + " from " + channel.size() + " to " + length + " bytes");
        }
        channel.truncate(length).force(false);
      }
    });
    return true;
  }

  @Override
  public boolean mkdirs(Path path, FsPermission permission) throws IOException {
    FsPermission mode = permission == null ? FsPermission.getDirDefault() : permission;
    return change(path, mount -> {
      new Creation(mount, getConf()).directory(mount.resolve(absolute(path), true), mode);
      return true;
    });
  }

  @Override
  public boolean rename(Path from, Path to) throws IOException {
    try {
      return change(from + " -> " + to, mount -> {
        Entry source = mount.resolve(absolute(from), false);
        boolean into = mount.resolve(absolute(to), true).isDirectory();
        Entry target = mount.resolve(absolute(to) + (into ? "/" + from.getName() : ""), false);
        if (target.path.startsWith(source.path)) {
          return source.exists() && target.path.equals(source.path);
        }
        mount.rename(source, target, false);
        return true;
      });
    } catch (FileNotFoundException | FileAlreadyExistsException e) {
      return false;
    }
  }

  @Override
  @SuppressWarnings("deprecation") // FileContext and the trash call it.
  protected void rename(Path from, Path to, Options.Rename... options) throws IOException {
    move(from, to, Arrays.asList(options).contains(Options.Rename.OVERWRITE));
  }

  /** Renames by the rules of FileContext. */
  void move(Path from, Path to, boolean overwrite) throws IOException {
    change(from + " -> " + to, mount -> {
      Entry source = mount.resolve(absolute(from), false);
      Entry target = mount.resolve(absolute(to), false);
      if (target.exists() && (target.path.equals(source.path) || target.path.equals(mount.root))) {
        throw new FileAlreadyExistsException("cannot rename " + from + " to itself or the root");
      }
      mount.rename(source, target, overwrite);
      return null;
    });
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    try {
      return change(path, mount -> {
        Entry entry = mount.resolve(absolute(path), false);
        if (entry.path.equals(mount.root)) {
          if (!recursive && listStatus(path).length > 0) {
            throw new PathIsNotEmptyDirectoryException(path.toString());
          }
          return false;
        }
        try {
          Files.delete(entry.guarded());
        } catch (DirectoryNotEmptyException e) {
          if (!recursive) {
            throw e;
          }
          Removal.tree(mount, entry);
          leftovers.sweep(mount, entry.parent, getConf());
        }
        return true;
      });
    } catch (FileNotFoundException | ParentNotDirectoryException e) {
      return false;
    }
  }

  @Override
  public void setPermission(Path path, FsPermission permission) throws IOException {
    update(path, false, entry -> entry.setPermission(permission));
  }

  @Override
  public void setOwner(Path path, String user, String group) throws IOException {
    update(path, false, entry -> entry.setOwner(user, group));
  }

  @Override
  public void setTimes(Path path, long modified, long accessed) throws IOException {
    update(path, true, entry -> Files.getFileAttributeView(
        entry.isDirectory() ? entry.guarded() : entry.file(),
        BasicFileAttributeView.class, LinkOption.NOFOLLOW_LINKS)
        .setTimes(modified == -1 ? null : FileTime.fromMillis(modified),
            accessed == -1 ? null : FileTime.fromMillis(accessed), null));
  }

  /** Refuses a change by returning false. An exception would fail the submission of every job. */
  @Override
  public boolean setReplication(Path path, short replication) throws IOException {
    return getFileStatus(path).getReplication() == replication;
  }

  @Override
  public void access(Path path, FsAction action) throws IOException {
    read(path, mount -> {
      mount.resolve(absolute(path), true).checkAccess(Stream.of(AccessMode.values())
          .filter(mode -> action.implies(FsAction.valueOf(mode.name())))
          .toArray(AccessMode[]::new));
      return null;
    });
  }

  @Override
  public FsStatus getStatus(Path path) throws IOException {
    return call(uri, mount -> {
      long capacity = mount.root.toFile().getTotalSpace();
      long free = mount.root.toFile().getUsableSpace();
      mount.checkMounted(); // Both return 0 instead of an error.
      return new FsStatus(capacity, capacity - free, free);
    });
  }

  @Override
  public FsServerDefaults getServerDefaults(Path path) throws IOException {
    return serverDefaults(call(uri, mount -> mount.number("trash-minutes")));
  }

  static FsServerDefaults serverDefaults(long trashMinutes) {
    return new FsServerDefaults(Layout.DEFAULT.chunkSize, 512, 64 << 10, Layout.DEFAULT.replication,
        4096, false, trashMinutes, DataChecksum.Type.CRC32C, "");
  }

  @Override
  @SuppressWarnings("deprecation") // Its successor calls it.
  public long getDefaultBlockSize() {
    return Layout.DEFAULT.chunkSize;
  }

  @Override
  @SuppressWarnings("deprecation") // Its successor calls it.
  public short getDefaultReplication() {
    return Layout.DEFAULT.replication;
  }

  @Override
  public boolean hasPathCapability(Path path, String capability) throws IOException {
    return super.hasPathCapability(path, capability)
        || CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }

  /** There are no delegation tokens. The inherited method would look the authority up in DNS. */
  @Override
  public String getCanonicalServiceName() {
    return null;
  }

  @Override
  public String getScheme() {
    return "dfs";
  }

  @Override
  public URI getUri() {
    return uri;
  }

  @Override
  public Path getWorkingDirectory() {
    return workingDirectory;
  }

  @Override
  public void setWorkingDirectory(Path path) {
    workingDirectory = makeQualified(path);
  }
}
