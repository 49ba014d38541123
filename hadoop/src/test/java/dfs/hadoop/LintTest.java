package dfs.hadoop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.puppycrawl.tools.checkstyle.AbstractAutomaticBean.OutputStreamOptions;
import com.puppycrawl.tools.checkstyle.Checker;
import com.puppycrawl.tools.checkstyle.ConfigurationLoader;
import com.puppycrawl.tools.checkstyle.DefaultLogger;
import java.io.File;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

/** Runs Checkstyle, whose Maven plug-in would download many times as much. */
public class LintTest {
  @Test
  public void sourcesAreClean() throws Exception {
    Checker checker = new Checker();
    checker.setModuleClassLoader(Checker.class.getClassLoader());
    checker.configure(ConfigurationLoader.loadConfiguration(
        getClass().getResource("/checkstyle.xml").toString(), name -> null));
    checker.addListener(new DefaultLogger(System.out, OutputStreamOptions.NONE));
    File sources = new File(System.getProperty("basedir"), "src/main/java/dfs/hadoop");
    assertEquals(0, checker.process(Arrays.asList(sources.listFiles())));
  }
}
