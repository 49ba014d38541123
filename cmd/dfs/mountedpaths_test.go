package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// mountedWorld has a cluster whose root is mounted on whole, and whose /teams is mounted on part.
type mountedWorld struct {
	*world
	whole, part string
}

func newMountedWorld(t *testing.T) mountedWorld {
	suite.Need(t, suite.FUSE, "bash")
	w := newWorld(t)
	w.startMini()
	return mountCluster(w)
}

// mountCluster fills and mounts the current cluster of w.
func mountCluster(w *world) mountedWorld {
	t := w.t
	m := mountedWorld{w, w.mountPoint(), t.TempDir()}
	unmountAfter(t, m.part)
	w.ok("mkdir", "-p", "/teams/vision/results", "/user/tester/results")
	w.ok("touchz", "/teams/vision/a.csv", "/teams/vision/b.csv")
	w.ok("mount", "-d", m.whole)
	w.ok("mount", "-d", "-o", "subdir=/teams", m.part)
	return m
}

// pathCase is a script that gets the two mount points as $1 and $2.
type pathCase struct {
	user   *world
	script string
	code   int
	want   string
}

// check runs the scripts in order, and then unmounts the cluster.
func (m mountedWorld) check(cases []pathCase) {
	for _, c := range cases {
		cmd := exec.CommandContext(m.t.Context(), "bash", "-c", `dfs() { "$0" "$@"; }; `+c.script, must(os.Executable()), m.whole, m.part)
		cmd.Dir, cmd.Env = m.dir, c.user.env
		out, _ := cmd.CombinedOutput() // the exit code shows a failure
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(out), c.want) {
			m.t.Errorf("%s: exit %d, want %d and %q\n%s", c.script, code, c.code, c.want, out)
		}
	}
	m.ok("umount", m.part)
	m.ok("umount", m.whole)
}

// In a team's directory on a mount, "dfs rm -r results" removed the results in the user's home.
func TestPathsOnAMount(t *testing.T) {
	m := newMountedWorld(t)
	w, whole, part := m.world, m.whole, m.part
	const both = "/user/tester/results or /teams/vision/results"
	m.check([]pathCase{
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
		{w, `cd $2/vision; dfs test -e results`, 255, both},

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
	})
}

// Once a user had created the mount point's path in the cluster, "$PWD/new" landed in that tree.
func TestMountPointInTheCluster(t *testing.T) {
	m := newMountedWorld(t)
	w := m.world
	const hint = "for the path on the mount, write dfs:///teams/vision/"
	m.check([]pathCase{
		{w, `dfs mkdir -p dfs://$2 && dfs ls $2/vision/a.csv`, 1, hint + "a.csv"},
		{w, `echo | dfs put - $2/vision/new`, 1, hint + "new"},
		{w, `cd $2/vision; dfs mkdir -p $PWD/out`, 1, " or /teams/vision/out"},
		{w, `cd $2/vision; dfs rm -f "$PWD/*.csv"`, 1, " or /teams/vision/*.csv"},
		{w, `ln -s $2/vision team; cd team; echo | dfs put - $PWD`, 1, " or /teams/vision"},
		{w, `cd $2/vision; dfs ls $2`, 0, ""},

		{w, `dfs touchz $2/new && dfs ls dfs://$2/new && dfs rm $2/new`, 0, "Deleted"},
		{w, `dfs mkdir -p $2/own && dfs touchz $2/own/f && dfs rm "$2/own/*"`, 0, "Deleted"},

		{w, `dfs mkdir -p dfs://$2/vision; echo | dfs put - $2/vision/new`, 1, " or /teams/vision/new"},
		{w, `dfs mkdir -p $2/vision/deep/er`, 1, " or /teams/vision/deep/er"},
		{w, `dfs touchz dfs://$2/vision/only && dfs rm $2/vision/only`, 0, "Deleted"},
		{w, `dfs touchz dfs://$2/vision/only; cd $2/vision; dfs rm $PWD/only`, 1, " or /teams/vision/only"},

		// A link in the cluster makes the two meanings equal.
		{w, `dfs mkdir -p dfs://${1%/*}; dfs ln -s / dfs://$1; cd $1/teams; dfs mkdir -p $PWD/x/y && dfs ls -C /teams/x`, 0, "/teams/x/y"},
	})
}

// A local file system that hung stopped commands on a directory of the cluster with the same path.
func TestHungLocalPath(t *testing.T) {
	suite.Need(t, suite.Root)
	m := newMountedWorld(t)
	const hung = `mkdir -p hung; dfs mkdir -p dfs://$PWD/hung; exec 9<>/dev/fuse
		mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 none hung; trap 'exec 9<&-; umount -l hung' EXIT; `
	m.check([]pathCase{
		{m.world, hung + `dfs cat $PWD/hung/missing`, 1, "No such file"},
		{m.world, hung + `dfs mkdir -p $PWD/hung/a/b && dfs ls -C dfs://$PWD/hung/a`, 0, "hung/a/b"},
	})
}

// In the directory q[1], dfs rm "$PWD/f" removed q1/f.
func TestDirectoryOnAMountIsNoPattern(t *testing.T) {
	m := newMountedWorld(t)
	w := m.world
	m.check([]pathCase{
		{w, `cd $2; mkdir 'q[1]' q1 '{a,b}' 'c\[d'; echo other > q1/f; cd 'q[1]'; dfs rm "$PWD/f"`, 1, "No such file"},
		{w, `cd "$2/q[1]"; echo other > ../q1/f; echo mine > f; dfs cat "$PWD/f"`, 0, "mine"},
		{w, `cd "$2/q[1]"; echo | dfs put - "$PWD/new" && dfs ls -C "$PWD/n*"`, 0, "q[1]/new"},
		{w, `cd "$2/q[1]"; dfs ls -C "$PWD"`, 0, "q[1]/f"},
		{w, `cd "$2/q[1]"; dfs sync /teams/vision "$PWD/results" && ls results`, 0, "a.csv"},
		{w, `cd "$2/q[1]"; dfs rm f`, 1, `and \ before`},
		{w, `cd "$2/q[1]"; dfs rm "$PWD/f" && cat ../q1/f`, 0, "other"},
		{w, `cd "$2/{a,b}"; dfs touchz "$PWD/made" && ls`, 0, "made"},
		{w, `cd $2/c*d; dfs touchz "$PWD/made" && ls`, 0, "made"},
		{w, `dfs cat "$2/q[0-9]/f"`, 0, "other"},
	})
}

// put replaced a link to a directory of the mount, or created a file of its name in the cluster.
func TestFinalLinkToAMount(t *testing.T) {
	m := newMountedWorld(t)
	w := m.world
	m.check([]pathCase{
		{w, `ln -s $2/vision/results $2/abs; touch o; dfs put -f o $2/abs && ls $2/vision/results/o`, 0, ""},
		{w, `ln -s $2/vision team; cd team; dfs ls -C $PWD`, 0, "team/a.csv"},
		{w, `dfs put o $PWD/team && ls $2/vision/o`, 0, ""},
		{w, `mkdir got; dfs get $PWD/team got && ls got/team/a.csv`, 0, ""},
		{w, `echo text > $2/file; ln -s $2/file link; dfs cat $PWD/link`, 0, "text"},
		{w, `dfs rm -r $PWD/team`, 1, "No such file"},
		{w, `dfs rm -r $2/abs && ls $2/vision/results/o`, 0, "Deleted"},
	})
}

// On a mount of another cluster, "dfs rm -r results" still removed the results in the user's home.
func TestPathsOnAnotherClustersMount(t *testing.T) {
	m := newMountedWorld(t)
	other := newWorld(t)
	other.startMini()
	other.ok("mkdir", "-p", "/user/tester/results")
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(m.dir, "config", "dfs", "current")))))
	there := "dfs://" + masters + "/teams/vision"
	m.check([]pathCase{
		{other, `dfs ls $2/vision`, 1, there},
		{other, `cd $2/vision; dfs rm -r results`, 1, there + "/results"},
		{other, `cd $1/user/tester; dfs rm -r results`, 1, "another cluster"},
		{other, `dfs mkdir -p $2/vision/out`, 1, there + "/out"},
		{other, `dfs mkdir -p dfs://$2/vision && dfs mkdir $2/vision/results`, 0, ""},
		{other, `cd $2/vision; dfs mkdir $PWD/out`, 1, there + "/out"},
		{other, `cd $2/vision; dfs rm -r /user/tester/results`, 0, "Deleted"},
	})
}

// --path took a path on a mount for one of the cluster.
func TestPathOptionOnAMount(t *testing.T) {
	suite.Need(t, suite.FUSE, "bash")
	w := newWorld(t)
	dir := filepath.Join(w.dir, "cluster")
	w.ok("local", "up", "--dir", dir, "--encrypted", "--no-gateway")
	defer w.ok("local", "down", "--dir", dir)
	mountCluster(w).check([]pathCase{
		{w, `dfs key new --json --path $2/vision`, 0, `"path":"/teams/vision"`},
		{w, `dfs key new --json --path dfs:///teams`, 0, `"path":"/teams"`},
		{w, `dfs admin token client x --path $2/vision && dfs admin tokens --json`, 0, `"path":"/teams/vision"`},
		{w, `dfs admin token client y --path dfs://elsewhere/teams`, 255, "expected the absolute path"},
	})
}

// Without TLS, only the user who had started a cluster found it, although the machine had mounted
// it.
func TestOtherUsersFindAMountedCluster(t *testing.T) {
	suite.Need(t, suite.Root)
	m := newMountedWorld(t)
	const newUser = `export XDG_CONFIG_HOME=$PWD/other; `
	m.check([]pathCase{
		{m.world, newUser + `dfs ls -C /teams`, 0, "/teams/vision"},
		{m.world, newUser + `dfs current`, 0, "this machine has mounted it"},
	})

	w := newWorld(t)
	dir := w.mountPoint()
	w.startMini("--mount", dir)
	w.env = append(w.env, "XDG_CONFIG_HOME="+t.TempDir())
	w.ok("ls", "/")
}
