package dfs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FsServerDefaults;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsAction;

/** Serves dfs:// to FileContext, as the value of fs.AbstractFileSystem.dfs.impl. */
public final class Dfs extends DelegateToFileSystem {
  /** Hadoop calls this constructor by reflection. */
  public Dfs(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new DfsFileSystem(), conf, "dfs", false);
  }

  /** The inherited method overwrites in two steps, between which the target is missing. */
  @Override
  public void renameInternal(Path from, Path to, boolean overwrite) throws IOException {
    ((DfsFileSystem) fsImpl).move(from, to, overwrite);
  }

  /** FileContext asks before each create, so this omits the trash interval, which costs an RPC. */
  @Override
  public FsServerDefaults getServerDefaults(Path path) {
    return DfsFileSystem.serverDefaults(0);
  }

  @Override
  public void access(Path path, FsAction action) throws IOException {
    fsImpl.access(path, action);
  }
}
