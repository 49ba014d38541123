package dfs.hadoop;

import static org.apache.hadoop.test.LambdaTestUtils.intercept;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.security.PrivilegedExceptionAction;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.Trash;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.jupiter.api.Test;

/** Users, owners and modes. */
public class UsersTest extends Rig {
  @Test
  public void asNobody() throws Exception {
    sh("mkdir -p {closed,sticky}/z dropbox; touch {closed,sticky}/{a,z/f}; seq 9999 >secret;"
        + "chown nobody . closed sticky; chmod 1777 sticky/z; chmod 733 dropbox; chmod 600 secret;"
        + "install -d -o nobody $M/a$WORK/jars;"
        + "mkdir $WORK/jars; cd $WORK/jars; IFS=:; jars='" + System.getProperty("java.class.path")
        + "'; cp -r $jars .; chown -R nobody .; setpriv --reuid nobody --regid 65534 --clear-groups"
        + " java -XX:TieredStopAtLevel=1 -cp 'test-classes:classes:*' -Ddir=" + dir
        + " org.junit.platform.console.ConsoleLauncher execute --fail-if-no-tests"
        + " --select-class dfs.hadoop.Unprivileged");
  }

  @Test
  public void otherUsersAreRefused() throws Exception {
    UserGroupInformation remote = UserGroupInformation.createRemoteUser("ann");
    UserGroupInformation proxy = UserGroupInformation.createProxyUser("root", remote);
    PrivilegedExceptionAction<Boolean> mkdirs = () -> fs.mkdirs(path("d"));
    intercept(AccessControlException.class, "not as ann", () -> remote.doAs(mkdirs));
    fs.getConf().setBoolean("fs.dfs.ignore-hadoop-user", true);
    assertTrue(remote.doAs(mkdirs));
    intercept(AccessControlException.class, "proxy", () -> proxy.doAs(mkdirs));
    PrivilegedExceptionAction<FileSystem> connect = () -> on("a");
    intercept(AccessControlException.class, "proxy", () -> proxy.doAs(connect));
  }

  @Test
  public void modes() throws Exception {
    sh("chgrp 77 .; chmod g+s .; mkdir acl; setfacl -dm g:78:rwx,o::- acl");
    fs.getConf().set("fs.permissions.umask-mode", "002");
    put(fs, path("d/f"), "");
    put(fs, path("acl/wide"), "");
    fs.getConf().set("fs.permissions.umask-mode", "077");
    put(fs, path("acl/narrow"), "");
    assertEquals("2775 664 660 660", sh("echo $(stat -c %a d d/f acl/*)"));
    fs.setPermission(path("d"), new FsPermission((short) 01770));
    fs.setOwner(path("d"), "nobody", null);
    intercept(IOException.class, "no group no-such",
        () -> fs.setOwner(path("d"), "root", "no-such"));
    intercept(IOException.class, "no user no-such",
        () -> fs.setOwner(path("d"), "no-such", "root"));
    assertEquals("3770 nobody 77", sh("stat -c '%a %U %g' d"));
  }

  @Test
  public void trashOfTheCluster() throws Exception {
    sh("touch f; $DFS admin settings set trash_interval=1h");
    assertTrue(Trash.moveToAppropriateTrash(fs, path("f"), fs.getConf()));
    assertTrue(fs.exists(new Path("/user/root/.Trash/Current" + dir + "/f")));
  }
}
