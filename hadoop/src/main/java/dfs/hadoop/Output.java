package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.FileSystemException;
import java.nio.file.Path;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.StreamCapabilities;
import org.apache.hadoop.fs.Syncable;

/** Writes a file. After one failure all calls fail, so that no file with a gap is acknowledged. */
final class Output extends OutputStream implements Syncable, StreamCapabilities {
  /** The mount turns a lock of this byte into flock(2), which other closes do not release. */
  private static final long FLOCK_OFFSET = 0x6466732d6c6f636bL;
  private static final int MAX_BUFFER_BYTES = 1 << 20;

  private final FileChannel channel;
  private ByteBuffer buffer = ByteBuffer.allocate(16 << 10);
  private IOException failure;
  private boolean closed;

  Output(FileChannel channel) {
    this.channel = channel;
  }

  /** Opens an existing file as its only writer. */
  static FileChannel open(Path file) throws IOException {
    FileChannel channel = FileChannel.open(file, WRITE, NOFOLLOW_LINKS);
    try {
      return lock(channel, file, false);
    } catch (IOException e) {
      channel.close();
      throw e;
    }
  }

  /** Excludes other writers, as a lease does in HDFS, and seeks to the end. */
  static FileChannel lock(FileChannel channel, Path file, boolean created) throws IOException {
    boolean interrupted = Thread.interrupted(); // A pending interrupt would close the channel.
    try { // An appender may have come and gone since the create.
      if (channel.tryLock(FLOCK_OFFSET, 1, false) != null && !(created && channel.size() > 0)) {
        return created ? channel : channel.position(channel.size());
      }
    } catch (OverlappingFileLockException ignored) {
      // The other writer is in this JVM.
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
    throw new FileSystemException(file.toString(), null, "the file has another writer");
  }

  @Override
  public synchronized void write(int b) throws IOException {
    makeRoom();
    buffer.put((byte) b);
  }

  @Override
  public synchronized void write(byte[] bytes, int offset, int length) throws IOException {
    ByteBuffer rest = ByteBuffer.wrap(bytes, offset, length);
    while (rest.hasRemaining()) {
      makeRoom();
      int n = Math.min(rest.remaining(), buffer.remaining());
      buffer.put(bytes, rest.position(), n);
      rest.position(rest.position() + n);
    }
  }

  private void makeRoom() throws IOException {
    checkUsable();
    if (buffer.position() == MAX_BUFFER_BYTES) {
      send(false);
    } else if (!buffer.hasRemaining()) {
      buffer = ByteBuffer.allocate(4 * buffer.capacity()).put(buffer.array());
    }
  }

  private void checkUsable() throws IOException {
    if (failure != null) {
      throw new IOException("an earlier write has failed: " + failure, failure);
    } else if (closed) {
      throw new IOException(FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }

  private void send(boolean sync) throws IOException {
    checkUsable();
    boolean interrupted = Thread.interrupted(); // A pending interrupt would close the channel.
    try {
      buffer.flip();
      while (buffer.hasRemaining()) {
        channel.write(buffer);
      }
      buffer.clear();
      if (sync) {
        channel.force(false);
      }
    } catch (IOException e) {
      failure = e;
      throw e;
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  /** Syncs too, because no weaker call waits for the mount's write-back. */
  @Override
  public void hflush() throws IOException {
    hsync();
  }

  @Override
  public synchronized void hsync() throws IOException {
    send(true);
  }

  @Override
  public synchronized void close() throws IOException {
    if (closed && failure == null) {
      return;
    }
    try {
      send(true);
    } finally {
      closed = true;
      channel.close();
    }
  }

  @Override
  public boolean hasCapability(String capability) {
    return "hflush".equalsIgnoreCase(capability) || "hsync".equalsIgnoreCase(capability);
  }
}
