import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Arrays;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.tools.DFSAdmin;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.util.Tool;
import org.apache.hadoop.util.ToolRunner;

/**
 * Serves the commands hadoop and hdfs, because a new JVM costs far more than most commands do. A
 * request is a line of arguments that end in NUL. The reply is a line with the exit status, and then
 * the output. Each command reads the configuration and connects anew.
 */
public class Hadoop {
  public static void main(String[] args) throws Exception {
    ServerSocket server = new ServerSocket(Integer.parseInt(args[0]), 8, InetAddress.getLoopbackAddress());
    while (true) {
      try (Socket client = server.accept()) {
        String line = new BufferedReader(new InputStreamReader(client.getInputStream(), UTF_8)).readLine();
        if (line != null) {
          ByteArrayOutputStream output = new ByteArrayOutputStream();
          System.setOut(new PrintStream(output, true, UTF_8));
          client.getOutputStream().write((run(line.split("\0")) + "\n").getBytes(UTF_8));
          output.writeTo(client.getOutputStream());
        }
      }
    }
  }

  static int run(String[] words) throws Exception {
    Configuration conf = new HdfsConfiguration();
    Tool tool = switch (words[0]) {
      case "fs", "dfs" -> new FsShell();
      case "dfsadmin" -> new DFSAdmin();
      case "distcp" -> new DistCp(conf, null);
      default -> throw new IllegalArgumentException("unknown command " + words[0]);
    };
    try {
      return ToolRunner.run(tool instanceof DistCp ? tool.getConf() : conf, tool, Arrays.copyOfRange(words, 1, words.length)) & 255;
    } finally {
      FileSystem.closeAll();
    }
  }
}
