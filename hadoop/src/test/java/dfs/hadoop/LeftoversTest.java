package dfs.hadoop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

/** A recursive delete finishes those that were interrupted in the same directory. */
public class LeftoversTest extends Rig {
  /** One more digit completes the name. */
  private static final String NAME = "L=.dfs-deleting-01234567-89ab-cdef-0123-456789abcde; ";

  @Test
  public void onlyCertainLeftoversGo() throws Exception {
    sh(NAME + "for d in job kept .a ${L}{1,2,3,8,9,9.saved}; do mkdir -p $d/d; touch $d/{a,d/f};"
        + "done; chown nobody ${L}1; chattr +i ${L}2/d/f; ln -s kept ${L}4; touch ${L}5;"
        + "$DFS snapshot create " + dir + "/${L}3/d s");
    String others = sh("find | grep -vE '(job|abcde[89])(/|$)'");
    fs.getConf().set("fs.dfs.leftover-age", "0s");
    assertTrue(fs.delete(path("job"), true));
    assertEquals(others, sh("find"));
  }

  @Test
  public void recentDeleteOfAnOldTreeStays() throws Exception {
    sh(NAME + "mkdir -p {job,old}/d; touch -d 2001-01-01 old; mv old ${L}1");
    assertTrue(fs.delete(path("job"), true));
    sh(NAME + "test -d ${L}1/d");
  }
}
