package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
)

const (
	rootTrash   = "/user/root/.Trash"
	rootCurrent = rootTrash + "/Current"
)

// newTrashRig returns a rig whose cluster has a trash, and files that contain their own paths.
func newTrashRig(t *testing.T, files ...string) *rig {
	r := newRig(t)
	r.setTrashInterval("24h")
	r.placeFiles(files...)
	return r
}

func (r *rig) setTrashInterval(value string) {
	r.t.Helper()
	if err := r.root().Admin().SetSettings(r.t.Context(), map[string]string{"trash_interval": value}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) placeFiles(files ...string) {
	r.t.Helper()
	for _, p := range files {
		r.place(p[:strings.LastIndex(p, "/")+1], "", recordedAt)
		r.place(p, p, recordedAt)
	}
}

func (r *rig) wantFiles(dir string, want ...string) {
	r.t.Helper()
	var got []string
	for line := range strings.Lines(r.ok("ls", "-R", dir)) {
		if fields := strings.Fields(line); line[0] == '-' {
			got = append(got, strings.TrimPrefix(fields[len(fields)-1], dir+"/"))
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Errorf("%s has %q, want %q", dir, got, want)
	}
}

func (r *rig) wantFailure(text string, args ...string) {
	r.t.Helper()
	if code, _, errOut := r.run(args...); code != 1 || !strings.Contains(errOut, text) {
		r.t.Errorf("dfs %v: exit %d, %q; want 1, %q", args, code, errOut, text)
	}
}

func TestRmMovesToTrash(t *testing.T) {
	long := strings.Repeat("é", 127)
	r := newTrashRig(t, "/g/f", "/g/skip", "/g/"+long, "/data/x")
	ms := fmt.Sprint(recordedAt.UnixMilli())
	if code, out, errOut := r.run("rm", "/g/f", "/g/"+long); code != 0 || out+errOut != "" {
		t.Errorf("rm: exit %d, %q", code, out+errOut)
	}
	if got := r.ok("stat", "%a", "/user", rootTrash, rootCurrent+"/g"); got != "755\n700\n700\n" {
		t.Errorf("the directories have the modes %q", got)
	}
	r.ok("rm", "-skipTrash", "/g/skip")
	r.placeFiles("/g/f", "/g/"+long)
	r.ok("rm", "/g/f", "/g/"+long)
	r.wantFiles(rootCurrent, "g/f", "g/f"+ms, "g/"+long[:242]+ms, "g/"+long)
	r.ok("rm", "-r", rootCurrent+"/g") // it is in the trash already

	// A link in the trash neither receives later files nor makes its target count as trash.
	r.ok("ln", "-s", "/data", "/g/link")
	r.ok("rm", "/g/link")
	r.placeFiles("/g/link/f")
	r.ok("rm", "/g/link/f", rootCurrent+"/g/link/x")
	r.wantFiles(rootCurrent, "data/x", "g/link"+ms+"/f")
	r.wantFiles("/data")
	r.wantFailure("it contains the trash. Consider using -skipTrash option", "rm", "-r", "/user")
}

// The leader empties the trash as root, so rm destroyed files that its user could not remove.
func TestTrashRefusesOthersFiles(t *testing.T) {
	r := newTrashRig(t, "/team/shared/deep/bobs/f", "/team/own/readonly/f")
	r.okAll("mkdir -p /user/alice", "chown -R alice /team /user/alice", "chown -R bob /team/shared/deep/bobs", "chmod 555 /team/own/readonly")
	root, alice := r.env.IDs, cli.Identity{UID: 1001, GID: 2001}
	for _, mode := range []string{"700", "755"} {
		r.env.IDs = root
		r.ok("chmod", mode, "/team/shared/deep/bobs")
		r.env.IDs = alice
		r.wantFailure("that you may not remove\n", "rm", "-r", "/team/shared")
	}
	r.ok("rm", "-r", "/team/own")
	r.wantFiles("/team", "shared/deep/bobs/f")
}

func TestUnusableTrash(t *testing.T) {
	r := newTrashRig(t, "/g/f", "/data/200101000000/f", "/user/root/f")
	r.ok("ln", "-s", "/data", rootTrash)
	r.wantFailure("is a symbolic link", "rm", "/g/f")
	r.wantFailure("is a symbolic link", "expunge", "-immediate")
	r.ok("rm", rootTrash)
	r.ok("mkdir", rootTrash)
	r.ok("chown", "bob", rootTrash)
	r.wantFailure("belongs to another user, bob", "rm", "/g/f")
	r.wantFiles("/g", "f")
	r.wantFiles("/data", "200101000000/f")
}

func TestConfinedClientHasNoTrash(t *testing.T) {
	r := newRig(t)
	r.logIn(auth.Admin, "admin", auth.Users{})
	r.setTrashInterval("24h")
	r.placeFiles("/g/f")
	r.logIn(auth.Client, "confined", auth.Users{Path: "/g"})
	r.wantFailure("-skipTrash", "rm", "/g/f")
	r.ok("rm", "-skipTrash", "/g/f")
}

func TestExpunge(t *testing.T) {
	r := newTrashRig(t)
	r.ok("expunge") // there is no trash yet
	for _, name := range []string{"200101000000", "261123000000", "261123033046", "271123000000", "Current", "notes"} {
		r.placeFiles(rootTrash + "/" + name + "/f")
	}
	r.now = r.now.Add(1000 * 24 * time.Hour) // only the leader's clock counts
	if code, _, errOut := r.run("-expunge"); code != 0 || !strings.Contains(errOut, "271123000000, which is dated in the future") {
		t.Errorf("expunge: exit %d, %q", code, errOut)
	}
	r.wantFiles(rootTrash, "261123000000/f", "261123033046/f", "261123033046-1/f", "271123000000/f", "notes/f")
	if err := r.root().SetFlags(t.Context(), rootTrash+"/261123000000/f", client.Immutable); err != nil {
		t.Fatal(err)
	}
	r.placeFiles(rootCurrent + "/f")
	r.wantFailure("immutable", "expunge", "-immediate")
	r.wantFiles(rootTrash, "261123000000/f", "notes/f")
}

func TestExpungeNeedsAReliableTime(t *testing.T) {
	r := newRig(t)
	r.config.Chunkservers = 1
	r.config.Chunkserver = func(_ int, c *chunkserver.Config) { c.Clock = func() time.Time { return recordedAt.AddDate(-1, 0, 0) } }
	r.placeFiles(rootTrash + "/251123000000/f")
	r.wantFailure("age of the checkpoints is unknown", "expunge")
	r.wantFiles(rootTrash, "251123000000/f")
	r.ok("expunge", "-immediate")
}

// TestTrashProperty follows what HDFS 3.4 did with fs.trash.interval on the command line.
func TestTrashProperty(t *testing.T) {
	r := newRig(t)
	r.placeFiles("/g/t.txt", "/g/u.txt")
	r.wantFailure("fs.trash.interval", "-D", "fs.trash.interval=soon", "-rm", "/g/t.txt")
	r.ok("-D", "fs.trash.interval=60", "-rm", "/g/t.txt")
	r.wantFiles(rootTrash, "Current/g/t.txt")
	r.ok("-D", "fs.trash.interval=60", "-expunge")
	r.wantFiles(rootTrash, "261123033046/g/t.txt")
	r.ok("-expunge")
	r.ok("-D", "fs.trash.interval=60", "-expunge", "-immediate")
	if got := r.ok("ls", "-C", "-R", "/user/root"); got != rootTrash+"\n" {
		t.Errorf("the home directory has %q", got)
	}
	r.setTrashInterval("1h")
	r.ok("-D", "fs.trash.interval=0", "-rm", "/g/u.txt") // the cluster's setting wins
	r.wantFiles(rootTrash, "Current/g/u.txt")
}

// A pattern for the files of a home directory deleted its trash for good.
func TestPatternsSpareTheTrash(t *testing.T) {
	r := newTrashRig(t, "/user/root/old")
	r.ok("rm", "/user/root/old")
	r.ok("ln", "-s", "/user", "/home")
	for _, line := range []string{"-r /user/root/*", "-r -skipTrash /home/root/.*", "-r /user/root/*/*", "-r */*/*/*/*"} {
		r.expect("rm "+line, 0, "rm: skipping")
		r.wantFiles(rootCurrent, "user/root/old")
	}
	r.placeFiles("/user/root/.Rhistory", "/user/root/work")
	r.ok("rm", "-r", "*")
	r.wantFiles(rootCurrent, "user/root/.Rhistory", "user/root/old", "user/root/work")
	r.ok("rm", "-r", "/user/*/.Trash/*")
	r.wantFiles(rootTrash)
}

// rm put files into removed directories, which other users could read or which had a quota.
func TestTrashReusesOnlyPrivateDirectories(t *testing.T) {
	r := newTrashRig(t)
	ms := fmt.Sprint(recordedAt.UnixMilli())
	for dir, spoil := range map[string]string{"/open": "chmod 755", "/theirs": "chown bob", "/limited": "quota set --space 1"} {
		r.ok("mkdir", dir)
		r.ok("chmod", "700", dir)
		r.ok(append(strings.Fields(spoil), dir)...)
		r.ok("rm", "-r", dir)
		r.placeFiles(dir + "/f")
		r.expect("rm "+dir+"/f", 0, "")
	}
	r.wantFiles(rootCurrent, "limited"+ms+"/f", "open"+ms+"/f", "theirs"+ms+"/f")

	r.placeFiles("/g/a", "/g/b")
	r.ok("chmod", "777", rootCurrent)
	r.ok("rm", "/g/a")
	r.expect("stat %a "+rootCurrent, 0, "700")
	r.ok("chown", "bob", rootCurrent)
	r.wantFailure("belongs to another user, bob", "rm", "/g/b")
}

// After su without a dash, root created the trash of the user in $USER, who could not use it then.
func TestUserIDChoosesTheTrash(t *testing.T) {
	r := newTrashRig(t, "/g/f")
	r.env.User = "alice"
	r.ok("rm", "/g/f")
	r.wantFiles("/user", "root/.Trash/Current/g/f")

	r.ok("chmod", "777", "/user")
	r.env.User, r.env.IDs.UID = "dora", 4711 // as in a container, the id has no account
	r.ok("touchz", "/user/f")
	r.ok("rm", "/user/f")
	r.wantFiles("/user/dora", ".Trash/Current/user/f")
}

// A home without free names refused rm, and a refused rm left directories behind.
func TestTrashInAFullHome(t *testing.T) {
	r := newTrashRig(t, "/user/root/results/f", "/data/deep/f")
	r.ok("quota", "set", "--names", "3", "/user/root")
	r.wantFailure("Consider using -skipTrash", "rm", "/data/deep/f")
	r.expect("count /user/root", 0, "2 1 ")
	r.expect("rm -r results", 0, "")
	r.wantFiles(rootCurrent, "user/root/results/f")
	r.expect("mkdir more", 1, "NameSpace quota")
	r.expect("touchz .Trash/Current/f", 1, "NameSpace quota")
}

func TestUndeleteNamesTheFileInTheTrash(t *testing.T) {
	r := newTrashRig(t, "/g/d/f", "/g/x")
	r.ok("rm", "/g/x")
	r.ok("expunge")
	r.ok("rm", "-r", "/g/d")
	r.placeFiles("/g/d/f")
	r.ok("rm", "/g/d/f")
	r.expect("undelete /g/x", 1, "dfs mv "+rootTrash+"/261123033046/g/x /g/x")
	r.expect("undelete /g/d/f", 1, fmt.Sprintf("dfs mv %s/g/d%d/f /g/d/f", rootCurrent, recordedAt.UnixMilli()))
}

// One read-only directory kept everything else in the trash.
func TestExpungeRemovesWhatCanGo(t *testing.T) {
	r := newRig(t)
	const current = "/user/dora/.Trash/Current"
	r.placeAll(current+"/video", current+"/go/pkg/f", current+"/others/f")
	for _, line := range []string{"chown -R 4711 /user/dora", "chown 0 " + current + "/others", "chmod 555 " + current + "/go/pkg"} {
		r.ok(strings.Fields(line)...)
	}
	r.env.User, r.env.IDs = "dora", cli.Identity{UID: 4711, GID: 2001}
	r.expect("expunge -immediate", 1, "Current/others")
	if left := r.treeAt(current); len(left) != 3 {
		t.Errorf("the trash still has %v", left)
	}
}
