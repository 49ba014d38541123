import java.util.Arrays;
import java.util.Random;
import java.util.Scanner;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Writes, scans or deletes a file for each line of its input, such as "write dfs://ID/f 1048576". */
public class Stream {
  public static void main(String[] args) throws Exception {
    Configuration conf = new Configuration();
    byte[] data = new byte[128 << 10], read = new byte[data.length];
    new Random(1).nextBytes(data);
    for (Scanner requests = new Scanner(System.in); requests.hasNext(); System.out.println("ok")) {
      String verb = requests.next();
      Path path = new Path(requests.next());
      long calls = requests.nextLong() / data.length;
      FileSystem fs = path.getFileSystem(conf);
      switch (verb) {
        case "write" -> {
          try (FSDataOutputStream out = fs.create(path, false)) {
            for (long i = 0; i < calls; i++) out.write(data);
            out.hsync();
          }
        }
        case "scan" -> {
          try (FSDataInputStream in = fs.open(path)) {
            for (long i = 0; i < calls; i++) {
              in.readFully(read);
              if (!Arrays.equals(read, data)) throw new AssertionError(path + " has other bytes");
            }
          }
        }
        case "delete" -> fs.delete(path, false);
        default -> throw new IllegalArgumentException(verb);
      }
    }
  }
}
