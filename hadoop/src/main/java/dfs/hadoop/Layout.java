package dfs.hadoop;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.file.AccessDeniedException;
import java.nio.file.FileSystemException;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileStatus;

/** How a file is cut into chunks, which are Hadoop's blocks, and where those are stored. */
final class Layout {
  static final Layout DEFAULT = new Layout(64 << 20, 3);
  private static final Map<String, String> HOST_NAMES = new ConcurrentHashMap<>();

  final long chunkSize;
  final short replication;

  Layout(long chunkSize, int replication) {
    this.chunkSize = chunkSize;
    this.replication = (short) replication;
  }

  /** Returns the default for a file that cannot be opened, so that it can still be listed. */
  static Layout of(Path file) throws IOException {
    try {
      String[] fields = Mount.attribute(file, "layout").split(" ");
      return new Layout(Long.parseLong(fields[0]), Integer.parseInt(fields[1]));
    } catch (FileSystemException e) {
      return DEFAULT;
    }
  }

  /** Returns the chunks that overlap a range. Holes and inline files have no hosts. */
  static BlockLocation[] locate(Path file, FileStatus status, long start, long length,
      boolean resolve) throws IOException {
    long size = status.getLen();
    long chunkSize = status.getBlockSize() > 0 ? status.getBlockSize() : DEFAULT.chunkSize;
    long end = start < size ? start + Math.min(length, size - start) : 0;
    List<BlockLocation> blocks = new ArrayList<>();
    LinkedList<String> page = new LinkedList<>();
    for (long offset = start - start % chunkSize; offset < end; offset += chunkSize) {
      if (page.isEmpty()) {
        Collections.addAll(page, hostLines(file, offset / chunkSize));
      }
      String line = page.remove();
      String[] places = line.isEmpty() ? new String[0] : line.split("\t"); // /RACK/HOST:PORT
      String[] addresses = new String[places.length];
      String[] hosts = new String[places.length];
      for (int i = 0; i < places.length; i++) {
        addresses[i] = places[i].substring(places[i].lastIndexOf('/') + 1);
        String host = addresses[i].replaceAll("^\\[|]?:\\d+$", "");
        hosts[i] = resolve ? HOST_NAMES.computeIfAbsent(host, Layout::hostName) : host;
      }
      long bytes = Math.min(chunkSize, size - offset);
      blocks.add(new BlockLocation(addresses, hosts, places, offset, bytes));
    }
    return blocks.toArray(new BlockLocation[0]);
  }

  /** Returns a line for each of some chunks. A listing survives an unreadable or deleted file. */
  private static String[] hostLines(Path file, long firstChunk) throws IOException {
    try {
      return Mount.attribute(file, "hosts." + firstChunk).split("\n", -1);
    } catch (AccessDeniedException | NoSuchFileException e) {
      return new String[] {""};
    }
  }

  private static String hostName(String host) {
    try {
      return InetAddress.getByName(host).getCanonicalHostName();
    } catch (UnknownHostException e) {
      return host;
    }
  }
}
