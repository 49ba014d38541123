package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master"
)

// offered runs a command, and returns the commands that it offers on standard error.
func (r *rig) offered(wantCode int, args ...string) (commands []string) {
	r.t.Helper()
	code, out, errOut := r.run(args...)
	r.t.Logf("dfs %q\n%s%s", args, out, errOut)
	if code != wantCode {
		r.t.Fatalf("exit %d, want %d", code, wantCode)
	}
	for line := range strings.Lines(errOut) {
		if strings.HasPrefix(line, "  dfs ") {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	return commands
}

func (r *rig) expectOffers(line string, wantCode int, want ...string) {
	r.t.Helper()
	if diff := cmp.Diff(want, r.offered(wantCode, strings.Fields(line)...)); diff != "" {
		r.t.Errorf("dfs %s offers (-want +got):\n%s", line, diff)
	}
}

// paste runs a command line as bash reads it.
func (r *rig) paste(command string) {
	r.t.Helper()
	words, err := exec.Command("bash", "-c", `dfs() { printf '%s\0' "$@"; }; `+command).Output()
	r.succeed(err)
	r.ok(strings.Split(strings.TrimSuffix(string(words), "\x00"), "\x00")...)
}

// undelete restored half a tree, and said nothing of the snapshot that had all of it.
func TestUndeleteNamesTheVersionBeforeARemoval(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/site/a/1", "/p/site/a/2", "/p/site/b/3", "/p/site/b/4")
	r.okAll(
		"snapshot create /p young", "touchz /p/site/c", "snapshot create /p whole",
		"rm -r /p/site/a", "snapshot create /p half", "snapshot create / stalled",
		"rm /p/site/b/3", "snapshot create /p last", "rm -r /p/site",
	)
	const command = "dfs snapshot restore /p/.snapshot/whole/site"
	r.expectOffers("undelete /p/site", 0, command)
	r.expectOffers("undelete --masters node1 /p/site", 0, "dfs snapshot restore --masters node1:7400 /p/.snapshot/whole/site")
	var line struct {
		Source  string
		Earlier []struct {
			Source, Command string
			Missing         int `json:"missing_files"`
		}
	}
	r.succeed(json.Unmarshal([]byte(r.ok("undelete", "--json", "/p/site")), &line))
	if got, want := fmt.Sprint(line), "{/p/.snapshot/last/site [{/p/.snapshot/whole/site "+command+" 3}]}"; got != want {
		t.Errorf("--json gives %s, want %s", got, want)
	}
	r.okAll(strings.TrimPrefix(command, "dfs "), "ls /p/site/a/1 /p/site/a/2 /p/site/b/3 /p/site/b/4 /p/site/c")
}

func TestUndeleteTellsARemovalFromOrdinaryWork(t *testing.T) {
	r := newRig(t)
	for i, c := range []struct {
		name  string
		steps string // D is the tree, and P its parent
		want  []string
	}{
		{"nothing has changed", "", nil},
		{"files were added", "touchz D/new", nil},
		{"a directory was renamed", "mv D/sub D/moved", nil},
		{"a file was saved by a rename", "touchz D/tmp; rm D/a; mv D/tmp D/a", nil},
		{"work went on after a removal", "rm D/a; touchz D/new", nil},
		{"the removal began after other work", "touchz D/x D/y D/z; rm D/sub/c", []string{"first"}},
		{"a program wrote during the removal", "rm -r D/sub D/a; touchz D/log", []string{"first"}},
		{"no version has all files", "touchz D/x; rm D/a; snapshot create P second; rm D/x", []string{"second", "first"}},
	} {
		t.Log(c.name)
		parent := fmt.Sprint("/p", i)
		dir := parent + "/d"
		r.placeAll(dir+"/a", dir+"/b", dir+"/sub/c")
		for step := range strings.SplitSeq("snapshot create P first;"+c.steps+"; snapshot create P last; rm -r D", ";") {
			if step != "" {
				r.okAll(strings.NewReplacer("D", dir, "P", parent).Replace(step))
			}
		}
		var want []string
		for _, name := range c.want {
			want = append(want, "dfs snapshot restore "+parent+"/.snapshot/"+name+"/d")
		}
		r.expectOffers("undelete "+dir, 0, want...)
	}
}

func TestUndeleteIgnoresOldRemovalsUnlessItRestoresNothing(t *testing.T) {
	r := newRig(t)
	var later atomic.Int64
	r.config.Master = func(c *master.Config) {
		c.Clock = func() time.Time { return recordedAt.Add(time.Duration(later.Load())) }
	}
	r.placeAll("/p/d/obsolete", "/p/d/f")
	r.okAll("snapshot create /p monday", "rm /p/d/obsolete")
	later.Store(int64(2 * time.Hour))
	r.okAll("snapshot create /p tuesday", "touchz /p/d/new", "snapshot create /p wednesday", "rm -r /p/d")
	r.expectOffers("undelete /p/d", 0)
	r.okAll("rm -r /p/d", "snapshot rm /p wednesday")
	r.expectOffers("undelete /p/d", 0)
	r.okAll("touchz /p/d/new", "snapshot create /p thursday")
	r.expectOffers("undelete /p/d", 0, "dfs snapshot restore /p/.snapshot/monday/d")
}

// An emptied file stayed empty, as "1 unchanged".
func TestUndeleteNamesTheVersionBeforeAnOverwrite(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/d/emptied", "/p/d/overwritten", "/p/d/recent")
	r.okAll("snapshot create /p good", "truncate 0 /p/d/emptied")
	r.place("/p/d/overwritten", "/p/d/OVERWRITTEN", recordedAt) // with the same size and time
	r.okAll("snapshot create /p bad", "chmod 600 /p/d/overwritten", "snapshot create /p worse", "truncate 1 /p/d/recent")
	for _, name := range []string{"emptied", "overwritten"} {
		command := "dfs snapshot restore -f /p/d/.snapshot/good/" + name
		r.expectOffers("undelete /p/d/"+name, 1, command)
		r.expectOffers("undelete -f /p/d/"+name, 0, command)
	}
	r.expectOffers("undelete /p/d", 0, "dfs snapshot restore -f /p/d/.snapshot/good")
	r.expectOffers("undelete /p/d/recent", 1)
	r.expectOffers("undelete -f /p/d/recent", 0)
	r.okAll("rm /p/d/emptied /p/d/overwritten")
	r.expectOffers("undelete /p/d/emptied", 0, "dfs snapshot restore -f /p/d/.snapshot/good/emptied")
	r.expectOffers("undelete /p/d/overwritten", 0)
}

func TestUndeleteOffersCommandsThatCanBePasted(t *testing.T) {
	suite.Need(t, "bash")
	r := newRig(t)
	for i, name := range []string{"it's $HOME", `a*[b]{c,d}?`, `back\slash\*`, "two\nlines\xff", "-f"} {
		path := "/p/" + name
		r.placeAll(path)
		r.ok("snapshot", "create", "/p", name)
		r.place(path, "", recordedAt)
		r.ok("snapshot", "create", "/p", fmt.Sprint(i)) // in the same second
		commands := r.offered(0, "undelete", "-f", strings.ReplaceAll(path, `\`, `\\`))
		if len(commands) != 1 {
			t.Fatalf("for %q, it offers %q", name, commands)
		}
		r.paste(commands[0])
		if got, _ := r.content(path); got != path {
			t.Errorf("after %s, the file has %q", commands[0], got)
		}
	}
}

func TestUndeleteListsDistinctVersions(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/d/f", "/p/d/sub/g")
	r.okAll(
		"snapshot create /p s1", "snapshot create /p s2", "rm /p/d/sub/g", "snapshot create /p s3",
		"truncate 0 /p/d/f", "touchz /p/d/new", "snapshot create /p s4", "snapshot create /p s5", "rm -r /p/d",
	)
	const at = " 2026-11-23 03:30:46 "
	r.expectAll(
		typed{"undelete --list /p/d/f", 0, "TAKEN SIZE CHANGES PATH" + at + "0 B modified /p/.snapshot/s5/d/f" + at + "6 B - /p/.snapshot/s3/d/f"},
		typed{"undelete --list /p/d", 0, "PATH" + at + "- 1 added, 1 modified /p/.snapshot/s5/d" + at + "- 1 removed /p/.snapshot/s3/d" + at + "- - /p/.snapshot/s2/d"},
		typed{"undelete --list --json /p/d/f", 0, `"length":6,"path":"/p/d/f","snapshot":"s3","source":"/p/.snapshot/s3/d/f"`},
		typed{"undelete --list --json /p/d", 0, `"changes":{"added":0,"modified":0,"removed":1}`},
		typed{"undelete --list --at 2026-11-22 /p/d", 1, "taken up to 2026-11-22"},
		typed{"undelete --list /p/never /p/d/new", 1, "/p/.snapshot/s5/d/new"},
		typed{"undelete --list -f /p/d", 255, "--list"},
		typed{"test -e /p/d", 1, ""},
	)
}

func TestUndeleteDoesNotWalkEverySnapshot(t *testing.T) {
	suite.Long(t)
	const directories, snapshots = 150, 30
	r := newRig(t)
	for i := range directories {
		r.place(fmt.Sprintf("/p/d/%03d/", i), "", recordedAt)
	}
	r.placeAll("/p/d/149/deep/f")
	r.okAll("snapshot create /p whole", "rm /p/d/149/deep/f")
	for i := range snapshots {
		r.ok("snapshot", "create", "/p", fmt.Sprint("s", i))
	}
	var listings atomic.Int64
	r.hook = func(op, _ string) error {
		if op == "ReadDir" {
			listings.Add(1)
		}
		return nil
	}
	r.expectOffers("undelete /p/d", 0, "dfs snapshot restore /p/d/.snapshot/whole")
	if n := listings.Swap(0); n < directories || n > 3*directories {
		t.Errorf("%d listings of %d directories", n, directories)
	}

	// The master refuses a diff if something differs in a directory that the user may not list.
	r.hook = nil
	r.okAll("chown -R alice /p/d", "mkdir /p/private", "chmod 700 /p/private")
	for i := range snapshots {
		r.okAll(fmt.Sprint("touchz /p/private/", i), fmt.Sprint("snapshot create /p t", i))
	}
	r.okAll("mv /p/d /p/moved", "chmod 777 /p")
	r.env.IDs.UID = 1001
	r.expectOffers("undelete /p/d", 0, "dfs undelete --list /p/d")
	r.expect("undelete --list /p/d", 0, "not compared /p/.snapshot/t1/d")
}

func TestUndeleteSucceedsIfItCannotCompare(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/d/f")
	r.okAll("snapshot create /p old", "snapshot create /p new", "rm -r /p/d")
	r.hook = func(op, path string) error {
		if op == "ReadDir" && strings.Contains(path, "/old/") {
			return dfserr.ErrInvalid
		}
		return nil
	}
	r.expectOffers("undelete /p/d", 0, "dfs undelete --list /p/d")
}

// For the path that rm had got, undelete said that no snapshot has it.
func TestUndeleteOnAMount(t *testing.T) {
	suite.Need(t, suite.FUSE, "bash")
	w := newWorld(t)
	w.startMini()
	whole, part := w.mountPoint(), t.TempDir()
	unmountAfter(t, part)
	w.ok("mkdir", "-p", "/projects/site/img", "/projects/both", "/user/tester/both", "/user/tester/own")
	w.ok("touchz", "/projects/site/img/logo")
	w.ok("snapshot", "create", "/", "s")
	w.ok("mount", "-d", whole)
	w.ok("mount", "-d", "-o", "subdir=/projects", part)
	if err := os.Symlink(part, filepath.Join(w.dir, "link")); err != nil {
		t.Fatal(err)
	}
	expect := func(user *world, script, want string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-c", `dfs() { "$0" "$@"; }; `+script, must(os.Executable()), whole, part)
		cmd.Dir, cmd.Env = w.dir, user.env
		out, _ := cmd.CombinedOutput() // the output shows a failure
		if t.Logf("%s\n%s", script, out); !strings.Contains(string(out), want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	expect(w, `cd $1/projects; rm -rf site; dfs undelete site && ls site/img`, "logo")
	expect(w, `rm -rf $1/projects/site; dfs undelete $1/projects/site/`, "Restored /projects/site from")
	expect(w, `rm -rf $2/site; dfs undelete $2/site/img/logo`, "Restored /projects/site/img/logo from")
	expect(w, `cd link/site/img; rm -rf $2/site; dfs undelete ../../site`, "Restored /projects/site from")
	expect(w, `cd $2; dfs undelete --list site`, "/projects/.snapshot/s/site")
	expect(w, `cd $2; dfs undelete never`, "No snapshot has this path")
	expect(w, `cd $2; rmdir both; dfs undelete -f both`, "can mean /user/tester/both or /projects/both")
	expect(w, `cd $2; dfs undelete own`, "can mean /user/tester/own or /projects/own")

	other := newWorld(t)
	other.startMini()
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	expect(other, `dfs undelete $2/both`, "\n  dfs undelete --masters "+masters+" /projects/both\n")

	// The mount still shows the directory, but its path is that of another one now.
	w.ok("mv", "/projects", "/renamed")
	w.ok("mkdir", "/projects")
	expect(w, `dfs undelete $2/both`, " or /projects/both")
	w.ok("umount", part)
	w.ok("umount", whole)
}

// Restoring the missing files in place gave SQLite an old write-ahead log, which it applied to the
// newer database.
func TestUndeleteKeepsOldJournalsFromNewFiles(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/app/db", "/p/app/db-wal", "/p/app/db-shm")
	r.okAll("snapshot create /p open", "truncate 1 /p/app/db", "rm /p/app/db-wal /p/app/db-shm", "snapshot create /p closed", "rm -r /p/app")
	const command = "dfs snapshot restore /p/.snapshot/open/app /p/app.open"
	r.expectOffers("undelete /p/app", 0, command)
	r.paste(command)
	r.expectAll(typed{"test -e /p/app.open/db-wal", 0, ""}, typed{"test -e /p/app/db-wal", 1, ""})
}
