// The work of s3a_day.sh.

import java.net.URI;
import java.util.Arrays;
import java.util.Random;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

public class S3ADay {
  static void check(boolean holds, String what) {
    if (!holds) {
      throw new AssertionError(what);
    }
  }

  public static void main(String[] args) throws Exception {
    Configuration conf = new Configuration();
    conf.set("hadoop.tmp.dir", System.getenv("HOME") + "/tmp");
    conf.set("fs.s3a.endpoint", System.getenv("AWS_ENDPOINT_URL"));
    conf.set("fs.s3a.endpoint.region", System.getenv("AWS_REGION"));
    conf.set("fs.s3a.path.style.access", "true");
    conf.set("fs.s3a.aws.credentials.provider", "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider");
    conf.set("fs.s3a.access.key", System.getenv("AWS_ACCESS_KEY_ID"));
    conf.set("fs.s3a.secret.key", System.getenv("AWS_SECRET_ACCESS_KEY"));
    conf.set("fs.s3a.multipart.size", "5M");
    try (FileSystem fs = FileSystem.get(URI.create("s3a://s3a"), conf)) {
      byte[] data = new byte[11 << 20];
      new Random(1).nextBytes(data);
      try (FSDataOutputStream out = fs.create(new Path("/moved/large file"))) {
        out.write(data);
      }
      check(fs.rename(new Path("/moved"), new Path("/there")), "rename");
      check(!fs.exists(new Path("/moved")), "the source of a rename still exists");
      check(fs.exists(new Path("/there/a/b/c/f")), "a renamed file is missing");
      try (FSDataInputStream in = fs.open(new Path("/there/large file"))) {
        byte[] part = new byte[1000];
        in.readFully(7 << 20, part);
        check(Arrays.equals(part, Arrays.copyOfRange(data, 7 << 20, (7 << 20) + part.length)), "a range has other bytes");
        check(Arrays.equals(in.readAllBytes(), data), "the file has other bytes");
      }
      check(fs.delete(new Path("/deleted"), true), "delete");
      check(!fs.exists(new Path("/deleted")), "a deleted tree still exists");
      check(fs.listStatus(new Path("/emptied/day=1")).length == 0, "an empty directory has entries");
    }
  }
}
