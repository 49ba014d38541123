package dfs.hadoop;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;
import static java.nio.file.StandardOpenOption.READ;
import static java.nio.file.StandardOpenOption.SYNC;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.AsynchronousFileChannel;
import java.nio.file.OpenOption;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.fs.ByteBufferPositionedReadable;
import org.apache.hadoop.fs.ByteBufferReadable;
import org.apache.hadoop.fs.CanUnbuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FSInputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.StreamCapabilities;

/** Reads a file. Hadoop builds its vectored reads on the positioned ones, which take no lock. */
final class Input extends FSInputStream
    implements ByteBufferReadable, ByteBufferPositionedReadable, CanUnbuffer, StreamCapabilities {
  private static final int MIN_READ_BYTES = 32 << 10;
  /** This much fits one FUSE request, however its buffer is aligned. */
  private static final int MAX_READ_BYTES = (1 << 20) - 4096;
  private static final List<String> CAPABILITIES =
      Arrays.asList(READBYTEBUFFER, PREADBYTEBUFFER, UNBUFFER, "in:readvectored");
  private static final ExecutorService CALLING_THREAD =
      new ThreadPoolExecutor(0, 1, 0, TimeUnit.SECONDS, new SynchronousQueue<>()) {
        @Override
        public void execute(Runnable task) {
          task.run();
        }
      };

  /** Unlike a FileChannel, it stays open when one of its readers is interrupted. */
  private final AsynchronousFileChannel channel;
  private final FileSystem.Statistics statistics;
  /** Holds the bytes that precede the offset end. */
  private ByteBuffer buffer = ByteBuffer.allocate(0);
  private long end;

  Input(Path file, FileSystem.Statistics statistics) throws IOException {
    // With SYNC the mount bypasses the kernel's read-ahead, which would fetch unwanted columns.
    Set<OpenOption> options = new HashSet<>(Arrays.asList(READ, SYNC, NOFOLLOW_LINKS));
    this.channel = AsynchronousFileChannel.open(file, options, CALLING_THREAD);
    this.statistics = statistics;
  }

  @Override
  public int read(long position, ByteBuffer into) throws IOException {
    return count(fetch(position, into));
  }

  @Override
  public int read(long position, byte[] bytes, int offset, int length) throws IOException {
    validatePositionedReadArgs(position, bytes, offset, length);
    return read(position, ByteBuffer.wrap(bytes, offset, length));
  }

  @Override
  public synchronized int read() throws IOException {
    if (!fill(1)) {
      return -1;
    }
    count(1);
    return buffer.get() & 0xff;
  }

  @Override
  public int read(byte[] bytes, int offset, int length) throws IOException {
    return read(ByteBuffer.wrap(bytes, offset, length));
  }

  @Override
  public synchronized int read(ByteBuffer into) throws IOException {
    if (into.hasRemaining() && !fill(into.remaining())) {
      return -1;
    }
    int n = Math.min(buffer.remaining(), into.remaining());
    into.put(buffer.array(), buffer.position(), n);
    buffer.position(buffer.position() + n);
    return count(n);
  }

  @Override
  public void readFully(long position, ByteBuffer into) throws IOException {
    long base = position - into.position();
    while (into.hasRemaining()) {
      if (read(base + into.position(), into) < 0) {
        throw new EOFException(FSExceptionMessages.EOF_IN_READ_FULLY);
      }
    }
  }

  /** Refills an empty buffer, with twice as much each time until a seek. It is false at the end. */
  private boolean fill(int wanted) throws IOException {
    if (!buffer.hasRemaining()) {
      int size = Math.max(wanted, Math.max(MIN_READ_BYTES, 2 * buffer.limit()));
      size = Math.min(size, MAX_READ_BYTES);
      buffer = size > buffer.capacity() ? ByteBuffer.allocate(size) : buffer;
      buffer.clear().limit(size);
      try {
        end += Math.max(0, fetch(end, buffer));
      } finally {
        buffer.flip();
      }
    }
    return buffer.hasRemaining();
  }

  private int fetch(long position, ByteBuffer into) throws IOException {
    if (position < 0) {
      throw new EOFException(FSExceptionMessages.NEGATIVE_SEEK);
    } else if (!channel.isOpen()) {
      throw new IOException(FSExceptionMessages.STREAM_IS_CLOSED);
    }
    ByteBuffer part = into.slice();
    part.limit(Math.min(part.remaining(), MAX_READ_BYTES));
    try {
      int n = channel.read(part, position).get();
      into.position(into.position() + part.position());
      return n;
    } catch (ExecutionException | InterruptedException e) { // The result is ready before get.
      throw new IOException(e.getMessage(), e);
    }
  }

  private int count(int bytes) {
    statistics.incrementBytesRead(Math.max(0, bytes));
    return bytes;
  }

  @Override
  public synchronized void seek(long position) throws IOException {
    if (position < 0) {
      throw new EOFException(FSExceptionMessages.NEGATIVE_SEEK);
    } else if (position < end && position >= end - buffer.limit()) {
      buffer.position(buffer.limit() - (int) (end - position));
    } else if (position > channel.size()) {
      throw new EOFException(FSExceptionMessages.CANNOT_SEEK_PAST_EOF);
    } else if (position != getPos()) {
      buffer.limit(0);
      end = position;
    }
  }

  @Override
  public synchronized long skip(long bytes) throws IOException {
    long n = Math.max(0, bytes <= buffer.remaining() ? bytes : Math.min(bytes, remaining()));
    seek(getPos() + n);
    return n;
  }

  @Override
  public synchronized long getPos() {
    return end - buffer.remaining();
  }

  @Override
  public int available() throws IOException {
    return (int) Math.min(Integer.MAX_VALUE, remaining());
  }

  private long remaining() throws IOException {
    return Math.max(0, channel.size() - getPos());
  }

  @Override
  public boolean seekToNewSource(long position) {
    return false;
  }

  @Override
  public synchronized void unbuffer() {
    end = getPos();
    buffer = ByteBuffer.allocate(0);
  }

  @Override
  public void close() throws IOException {
    unbuffer();
    channel.close();
  }

  @Override
  public boolean hasCapability(String capability) {
    return CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }
}
