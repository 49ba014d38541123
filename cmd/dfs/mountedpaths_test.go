package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// In a team's directory on a mount, "dfs rm -r results" removed the results in the user's home.
func TestPathsOnAMount(t *testing.T) {
	suite.Need(t, suite.FUSE, "bash")
	w := newWorld(t)
	w.startMini()
	whole, part := w.mountPoint(), t.TempDir()
	unmountAfter(t, part)
	w.ok("mkdir", "-p", "/teams/vision/results", "/user/tester/results")
	w.ok("touchz", "/teams/vision/a.csv", "/teams/vision/b.csv")
	w.ok("mount", "-d", whole)
	w.ok("mount", "-d", "-o", "subdir=/teams", part)
	other := newWorld(t)
	other.startMini()
	other.ok("mkdir", "-p", "/user/tester/elsewhere")
	const both = "/user/tester/results or /teams/vision/results"
	for _, c := range []struct {
		user   *world
		script string
		code   int
		want   string
	}{
		{w, `cd $1/teams/vision; dfs rm -r results`, 1, both},
		{w, `cd $2/vision; dfs rm -r -f results`, 1, both},
		{w, `cd $2/vision; dfs rm -r 'res*'`, 1, "/user/tester/res* or /teams/vision/res*"},
		{w, `cd $2/vision; dfs ls`, 1, "/user/tester or /teams/vision"},
		{w, `cd $2/vision; dfs put a.csv`, 1, "/user/tester or /teams/vision"},
		{w, `cd $2/vision; dfs sync file://results results`, 1, both},
		{w, `cd $2/vision; dfs ln results /x`, 1, both},
		{w, `cd $2/vision; dfs ln -s results /link && dfs readlink /link`, 0, "results"},
		{w, `cd $1/user/tester; dfs ls -C`, 0, "results"},
		{w, `dfs ls -C`, 0, "results"},
		{other, `cd $2/vision; dfs ls -C`, 0, "elsewhere"},
		{other, `dfs ls $2/vision`, 1, "No such file"},

		{w, `dfs count $1/teams/vision`, 0, whole + "/teams/vision"},
		{w, `dfs ls -C "$2/vision/*.csv"`, 0, part + "/vision/a.csv\n" + part + "/vision/b.csv"},
		{w, `ln -s $2/vision team; dfs mkdir -p $PWD/team/new/sub && dfs ls -C /teams/vision/new`, 0, "/teams/vision/new/sub"},
		{w, `dfs mv $2/vision/new $1/moved && dfs rm -r $1/moved && ! dfs test -e /moved`, 0, "Deleted"},
		{w, `dfs quota set --names 100 $2/vision && dfs count -u /teams/vision`, 0, "100"},
		{w, `dfs ls dfs://$2/vision`, 1, "No such file"},

		// The cluster has the first component from here on.
		{w, `dfs mkdir -p dfs://$2/vision/results && dfs ls $2/vision/a.csv`, 1, "No such file"},
		{w, `dfs ls -C $2/vision`, 0, part + "/vision/results"},
		{w, `dfs rm -r $2/vision/results`, 1, "/teams/vision/results"},
		{w, `dfs rm -r "$2/vision/res*"`, 1, "/teams/vision/results"},
		{w, `dfs rm -r dfs://$2/vision/results && ls -d $1/teams/vision/results $1/user/tester/results`, 0, "Deleted"},
	} {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", `dfs() { "$0" "$@"; }; `+c.script, must(os.Executable()), whole, part)
		cmd.Dir, cmd.Env = w.dir, c.user.env
		out, _ := cmd.CombinedOutput() // the exit code shows a failure
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: exit %d, want %d and %q\n%s", c.script, code, c.code, c.want, out)
		}
	}
	w.ok("umount", part)
	w.ok("umount", whole)
}
