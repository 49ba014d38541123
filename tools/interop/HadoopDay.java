// A day's work with Hadoop's own client: its shell, its API, a MapReduce committer, distcp from and
// to a real HDFS, and its tests of file systems.
// The script run says where, in the environment.

import java.io.*;
import java.net.*;
import java.nio.file.Files;
import java.util.*;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.*;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.permission.*;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.web.WebHdfsFileSystem;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.security.token.delegation.AbstractDelegationTokenIdentifier;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.util.ToolRunner;
import org.junit.jupiter.api.BeforeEach;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

public class HadoopDay {
  static final int MIB = 1 << 20;
  static final String KEY = System.getenv("KEY"), WORK = System.getenv("WORK");
  static final String DIR = System.getenv("URL").replaceFirst("^https", "swebhdfs").replaceFirst("^http", "webhdfs") + System.getenv("DIR");
  static final Configuration conf = new Configuration();
  static final byte[] big = new byte[5 * MIB + 123];
  static FileSystem fs;

  public static void main(String[] args) {
    try {
      new Random(1).nextBytes(big);
      conf.set("hadoop.tmp.dir", WORK + "/tmp");
      conf.set("mapreduce.jobtracker.staging.root.dir", WORK + "/staging");
      conf.set("yarn.app.mapreduce.am.staging-dir", WORK + "/staging");
      conf.setInt("mapreduce.client.completion.pollinterval", 100);
      fs = FileSystem.get(URI.create(DIR), conf);
      shell();
      streams();
      job();
      positionedReads();
      distcp();
      contract();
      if (!KEY.isEmpty()) tokens();
      sh("-rm", "-r", "-skipTrash", "@");
      check(!fs.exists(at("")), "the directory is gone");
    } catch (Throwable e) {
      e.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  static void shell() throws Exception {
    Files.write(new File(WORK, "big").toPath(), big);
    Files.writeString(new File(WORK, "small").toPath(), "one\n");
    sh("-mkdir", "-p", "@/in/deep");
    sh("-put", WORK + "/big", WORK + "/small", "@/in");
    fails("File exists", "-put", WORK + "/small", "@/in");
    sh("-put", "-f", WORK + "/small", "@/in");
    sh("-appendToFile", WORK + "/small", "@/in/small");
    same(sh("-cat", "@/in/small"), "one\none\n");
    sh("-get", "@/in/big", WORK + "/back");
    check(Arrays.equals(Files.readAllBytes(new File(WORK, "back").toPath()), big), "-get gives what -put took");
    sh("-cp", "-p", "@/in/small", "@/in/deep/a b+%é");
    sh("-mv", "@/in/deep/a b+%é", "@/in");
    has(sh("-ls", "-R", "@"), "/in/a b+%é");
    fs.create(at("/odd/12\uef3a00\uefff")).close(); // to a mount 12:00 and a byte that is not UTF-8
    has(sh("-ls", "@/odd"), "/odd/12\uef3a00\uefff");
    has(sh("-find", "@", "-name", "b*"), "/in/big");
    fails("No such file", "-ls", "@/none");
    sh("-touchz", "@/in/deep/empty");
    has(sh("-count", "@/in").replaceAll(" +", " "), " 2 4 " + (big.length + 16) + " ");
    has(sh("-du", "-s", "@/in/big"), big.length + "  " + 3 * big.length);
    has(sh("-df", "@"), "Use%");
    sh("-chmod", "640", "@/in/small");
    sh("-chgrp", fs.getFileStatus(at("/in/big")).getGroup(), "@/in/small");
    sh("-setrep", "-w", "2", "@/in/big");
    sh("-touch", "-m", "-t", "20200102:030405", "@/in/big");
    has(sh("-stat", "%r %y", "@/in/big"), "2 2020-01-0");
    sh("-truncate", "-w", "3", "@/in/small");
    same(sh("-stat", "%a %b", "@/in/small"), "640 3\n");
    has(sh("-checksum", "@/in/big"), "MD5-of-0MD5-of-512CRC32C");
    sh("-setfattr", "-n", "user.k", "-v", "0x00ff", "@/in/small");
    has(sh("-getfattr", "-d", "-e", "hex", "@/in/small"), "user.k=0x00ff");
    sh("-setfattr", "-x", "user.k", "@/in/small");
    sh("-setfacl", "-m", "user:nobody:r-x,default:user:nobody:rw-", "@/in/deep");
    has(sh("-getfacl", "@/in/deep"), "user::rwx\nuser:nobody:r-x\ngroup::r-x\nmask::r-x\nother::r-x\ndefault:user::rwx\ndefault:user:nobody:rw-\n");
    has(sh("-ls", "-d", "@/in/deep"), "drwxr-xr-x+");
    sh("-setfacl", "-x", "user:nobody", "@/in/deep");
    sh("-setfacl", "-b", "@/in/deep");
    fails("not empty", "-rmdir", "@/in");
    sh("-Dfs.trash.interval=60", "-rm", "@/in/small");
    check(fs.exists(new Path(fs.getTrashRoot(at("")) + "/Current" + System.getenv("DIR") + "/in/small")), "-rm has moved the file to the trash");
  }

  static void streams() throws Exception {
    Path p = at("/streams/f");
    try (FSDataOutputStream out = fs.create(p, false, 4096, (short) 3, MIB)) {
      out.write(big, 0, 100);
      out.hflush();
      out.write(big, 100, big.length - 100);
    }
    try (FSDataInputStream in = fs.open(p)) {
      byte[] part = new byte[1000];
      for (int off : new int[] {3 * MIB - 500, 7, big.length - 1000}) {
        in.readFully(off, part);
        check(Arrays.equals(part, Arrays.copyOfRange(big, off, off + 1000)), "the bytes at " + off);
      }
      in.seek(big.length);
      same(in.read(), -1);
    }
    BlockLocation[] blocks = fs.getFileBlockLocations(p, 0, big.length);
    same(blocks.length + " " + blocks[5].getLength() + " " + blocks[0].getHosts().length, "6 123 3");
    raises(FileAlreadyExistsException.class, () -> fs.create(p, false).close());
    raises(FileAlreadyExistsException.class, () -> { try (OutputStream out = fs.create(p, false)) { out.write(big); } });
    raises(FileNotFoundException.class, () -> fs.open(at("/none")).read());
    raises(FileNotFoundException.class, () -> fs.append(at("/none")).close());
    raises(FileNotFoundException.class, () -> fs.createNonRecursive(at("/none/f"), false, 4096, (short) 3, MIB, null).close());
    raises(AccessControlException.class, () -> fs.access(p, FsAction.EXECUTE));
    fs.access(p, FsAction.READ_WRITE);
    FileSystem.enableSymlinks();
    fs.createSymlink(p, at("/streams/link"), false);
    same(fs.getLinkTarget(at("/streams/link")).getName(), "f");
    for (int i = 0; i < 1001; i++) fs.mkdirs(at("/many/" + i));
    int n = 0;
    for (RemoteIterator<FileStatus> all = fs.listStatusIterator(at("/many")); all.hasNext(); all.next()) n++;
    same(n, 1001);
  }

  // Spark commits its output in the same way.
  static void job() throws Exception {
    try (FSDataOutputStream out = fs.create(at("/job/in/lines"), false, 4096, (short) 3, MIB)) {
      out.writeBytes(("x".repeat(99) + "\n").repeat(25_000));
    }
    Job job = Job.getInstance(conf);
    job.setNumReduceTasks(0);
    FileInputFormat.addInputPath(job, at("/job/in"));
    FileOutputFormat.setOutputPath(job, at("/job/out"));
    check(job.waitForCompletion(false), "the job succeeds");
    same(sh("-ls", "-C", "@/job/out").replace(DIR + "/job/out/", ""), "_SUCCESS\npart-m-00000\npart-m-00001\npart-m-00002\n");
    same(sh("-cat", "@/job/out/part-*").lines().count(), 25_000L);
  }

  // For each of these reads, Hadoop asks for the rest of a file of 60 MiB, and hangs up.
  static void positionedReads() throws Exception {
    Path p = at("/positioned");
    try (OutputStream out = fs.create(p)) {
      for (int i = 0; i < 12; i++) {
        out.write(big);
      }
    }
    try (FSDataInputStream in = fs.open(p)) {
      byte[] part = new byte[4096];
      for (int i = 0; i < 100; i++) {
        int off = i * 50_000;
        in.readFully(i % 12 * big.length + off, part);
        check(Arrays.equals(part, Arrays.copyOfRange(big, off, off + part.length)), "a positioned read has the file's bytes");
      }
    }
  }

  static void distcp() throws Exception {
    Configuration own = new Configuration(conf);
    own.setBoolean("dfs.webhdfs.oauth2.enabled", false);
    try (MiniDFSCluster cluster = new MiniDFSCluster.Builder(own, new File(WORK, "hdfs")).build()) {
      FileSystem hdfs = cluster.getFileSystem();
      String from = hdfs.getUri() + "/from", back = hdfs.getUri() + "/back";
      int[] sizes = {0, 700, MIB, MIB + 1, 2 * MIB + 513, big.length};
      for (int size : sizes) {
        try (OutputStream out = hdfs.create(new Path(from + "/d/" + size), false, 4096, (short) 1, MIB)) {
          out.write(big, 0, size);
        }
      }
      Path first = new Path(from + "/d/700");
      hdfs.modifyAclEntries(first, AclEntry.parseAclSpec("user:nobody:rw-", true));
      hdfs.setXAttr(first, "user.k", new byte[] {1});
      distcp("-pbpaxt", from, DIR + "/copy");
      distcp("-pb", DIR + "/copy", back);
      for (int size : sizes) {
        FileChecksum want = hdfs.getFileChecksum(new Path(from + "/d/" + size));
        same(fs.getFileChecksum(at("/copy/d/" + size)), want);
        same(hdfs.getFileChecksum(new Path(back + "/d/" + size)), want);
      }
      Path copy = at("/copy/d/700");
      same(fs.getAclStatus(copy).getEntries(), hdfs.getAclStatus(first).getEntries());
      same(fs.getXAttr(copy, "user.k")[0], (byte) 1);
      same(fs.getFileStatus(copy).getModificationTime(), hdfs.getFileStatus(first).getModificationTime());

      // The second run skips every part, and still asks to join them.
      for (int run = 0; run < 2; run++) {
        distcp("-pb", "-update", "-blocksperchunk", "2", from, DIR + "/joined");
        same(fs.getFileChecksum(at("/joined/d/" + big.length)), fs.getFileChecksum(at("/copy/d/" + big.length)));
      }

      // -update finds other bytes of the same length, and leaves the rest alone.
      try (OutputStream out = hdfs.create(first, true, 4096, (short) 1, MIB)) {
        out.write(big, 1, 700);
      }
      hdfs.setTimes(first, 1000, -1);
      hdfs.delete(new Path(from + "/d/0"), false);
      long before = fs.getFileStatus(at("/copy/d/" + MIB)).getModificationTime();
      distcp("-update", "-delete", from, DIR + "/copy");
      same(fs.getFileChecksum(copy), hdfs.getFileChecksum(first));
      same(fs.getFileStatus(at("/copy/d/" + MIB)).getModificationTime(), before);
      check(!fs.exists(at("/copy/d/0")), "-delete has removed a file");
    }
  }

  // Hadoop's own tests of what a FileSystem owes its callers.
  static void contract() {
    var listener = new SummaryGeneratingListener();
    var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClasses(Contract.class, MainOperations.class));
    LauncherFactory.create().execute(request.build(), listener);
    var failures = new ArrayList<>(listener.getSummary().getFailures());
    if (System.getProperty("user.name").equals("root")) failures.removeIf(f -> f.getTestIdentifier().getDisplayName().contains("UnreadableDir"));
    failures.forEach(f -> System.err.println(f.getTestIdentifier().getUniqueId() + ": " + f.getException()));
    long ran = listener.getSummary().getTestsStartedCount();
    check(failures.isEmpty() && ran > 80, "all " + ran + " tests pass");
  }

  static FileSystem fresh() throws IOException {
    return FileSystem.newInstance(URI.create(DIR), conf);
  }

  public static class Contract extends FileSystemContractBaseTest {
    @BeforeEach
    public void connect() throws IOException {
      fs = fresh();
    }
  }

  public static class MainOperations extends FSMainOperationsBaseTest {
    public MainOperations() {
      super(System.getenv("DIR") + "/contract");
    }

    @Override
    protected FileSystem createFileSystem() throws IOException {
      return fresh();
    }
  }

  static void tokens() throws Exception {
    Configuration kerberized = new Configuration(conf);
    kerberized.setBoolean("ipc.client.fallback-to-simple-auth-allowed", true);
    check(FileSystem.newInstance(URI.create(DIR), kerberized).getDelegationToken("yarn") == null, "OAuth 2 needs no token");
    URLConnection asking = URI.create(System.getenv("URL") + "/webhdfs/v1/?op=GETDELEGATIONTOKEN&renewer=yarn").toURL().openConnection();
    asking.setRequestProperty("Authorization", "Basic " + Base64.getEncoder().encodeToString((KEY + ":" + System.getenv("SECRET")).getBytes()));
    Token<?> token = new Token<>();
    token.decodeFromUrlString(new String(asking.getInputStream().readAllBytes()).split("\"")[5]);
    same(((AbstractDelegationTokenIdentifier) token.decodeIdentifier()).getRenewer().toString(), "yarn");
    check(((WebHdfsFileSystem) fs).renewDelegationToken(token) > System.currentTimeMillis(), "the token ends later");
    Configuration keyless = new Configuration(conf);
    keyless.setBoolean("dfs.webhdfs.oauth2.enabled", false);
    WebHdfsFileSystem task = (WebHdfsFileSystem) FileSystem.newInstance(URI.create(DIR), keyless);
    raises(AccessControlException.class, () -> task.listStatus(at("")));
    task.setDelegationToken(token);
    try (FSDataOutputStream out = task.create(at("/by-token"))) {
      out.write(42);
    }
    same(task.open(at("/by-token")).read(), 42);
    ((WebHdfsFileSystem) fs).cancelDelegationToken(token);
    raises(org.apache.hadoop.security.token.SecretManager.InvalidToken.class, () -> task.listStatus(at("")));
  }

  static Path at(String path) {
    return new Path(DIR + path);
  }

  static void distcp(String... args) throws Exception {
    same(ToolRunner.run(new Configuration(conf), new DistCp(conf, null), args), 0);
  }

  record Outcome(int status, String out, String err) {}

  // An @ at the start of an argument stands for the day's directory.
  static Outcome run(String... args) throws Exception {
    PrintStream out = System.out, err = System.err;
    ByteArrayOutputStream said = new ByteArrayOutputStream(), complained = new ByteArrayOutputStream();
    System.setOut(new PrintStream(said, true, "UTF-8"));
    System.setErr(new PrintStream(complained, true, "UTF-8"));
    try {
      String[] line = Arrays.stream(args).map(a -> a.replaceFirst("^@", DIR)).toArray(String[]::new);
      int status = ToolRunner.run(new Configuration(conf), new FsShell(), line);
      return new Outcome(status, said.toString("UTF-8"), complained.toString("UTF-8"));
    } finally {
      System.setOut(out);
      System.setErr(err);
    }
  }

  static String sh(String... args) throws Exception {
    Outcome o = run(args);
    check(o.status == 0, String.join(" ", args) + " succeeds: " + o.err);
    return o.out;
  }

  static void fails(String words, String... args) throws Exception {
    Outcome o = run(args);
    check(o.status != 0, String.join(" ", args) + " fails");
    has(o.err, words);
  }

  interface Action {
    void run() throws Exception;
  }

  static void raises(Class<?> kind, Action action) throws Exception {
    try {
      action.run();
    } catch (Exception e) {
      if (kind.isInstance(e) || Arrays.stream(e.getSuppressed()).anyMatch(kind::isInstance)) return;
      throw e;
    }
    check(false, "it raises " + kind);
  }

  static void has(String text, String part) {
    check(text.contains(part), "\"" + part + "\" is in \"" + text + "\"");
  }

  static void same(Object got, Object want) {
    check(got.equals(want), got + " is " + want);
  }

  static void check(boolean so, String what) {
    if (!so) throw new AssertionError("not so: " + what);
  }
}
