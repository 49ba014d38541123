package main

import (
	"io/fs"
	"strings"
	"testing"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
)

// TestPermissionDenied checks that errors name the user, the access and the inode, as in HDFS.
func TestPermissionDenied(t *testing.T) {
	r := newRig(t)
	r.files()
	r.place("/g/d/secret/", "", recordedAt)
	r.place("/g/d/secret/f", "x", recordedAt)
	r.place("/tmp/", "", recordedAt)
	r.place("/tmp/f", "x", recordedAt)
	r.local("new", "new")
	for path, mode := range map[string]fs.FileMode{"/g/n.txt": 0o640, "/g/d/secret": 0o700, "/tmp": 0o777 | fs.ModeSticky} {
		if err := r.root().Chmod(t.Context(), path, mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.root().Chown(t.Context(), "/g/n.txt", 1001, 2001); err != nil {
		t.Fatal(err)
	}
	r.env.IDs = cli.Identity{UID: 1003, GID: 2002} // carol
	t.Chdir(r.dir)
	for _, c := range []struct {
		line, want string
	}{
		{"put new /g/new", `put: Permission denied: user=carol, access=WRITE, inode="/g":root:supergroup:drwxr-xr-x`},
		{"cat /g/n.txt", `cat: Permission denied: user=carol, access=READ, inode="/g/n.txt":alice:staff:-rw-r-----`},
		{
			"ls /g/d/secret",
			`ls: Permission denied: user=carol, access=READ_EXECUTE, inode="/g/d/secret":root:supergroup:drwx------`,
		},
		{
			"ln /g/a.txt /g/b.txt",
			`ln: Permission denied: to create a hard link, you must own the file or have read and write access to it: user=carol, inode="/g/a.txt":root:supergroup:-rw-r--r--`,
		},
		{
			"cat /g/d/secret/f",
			`cat: Permission denied: user=carol, access=EXECUTE, inode="/g/d/secret":root:supergroup:drwx------`,
		},
		{"rm /g/a.txt", `rm: Permission denied: user=carol, access=WRITE, inode="/g":root:supergroup:drwxr-xr-x`},
		{"mkdir -p /g/new/y", `mkdir: Permission denied: user=carol, access=WRITE, inode="/g":root:supergroup:drwxr-xr-x`},
		{
			"chmod 777 /g/a.txt",
			`chmod: changing permissions of '/g/a.txt': Permission denied. user=carol is not the owner of inode=/g/a.txt`,
		},
		{
			"chown carol /g/a.txt",
			`chown: changing ownership of '/g/a.txt': Permission denied. user=carol is not the owner of inode=/g/a.txt`,
		},
		{
			"rm /tmp/f",
			`rm: Permission denied by sticky bit: user=carol, path="/tmp/f":root:supergroup:-rw-r--r--, parent="/tmp":root:supergroup:drwxrwxrwt`,
		},
	} {
		if code, _, errOut := r.run(strings.Fields(c.line)...); code != 1 || errOut != c.want+"\n" {
			t.Errorf("dfs %s: exit %d\n%swant\n%s", c.line, code, errOut, c.want)
		}
	}
	// The lookup explains nothing, as if another user had changed the inode since.
	r.hook = func(op, _ string) error {
		if op == "Remove" {
			return dfserr.Errorf(dfserr.ErrPermission, "inode 7")
		}
		return nil
	}
	r.fails([]string{`rm: Permission denied: user=carol, access=WRITE, path="/tmp"`}, "rm", "/tmp/f")
}

// TestDeniedToNobody: the error tells root when it was refused because it counts as nobody.
func TestDeniedToNobody(t *testing.T) {
	r := newRig(t)
	r.logIn(auth.Client, "workstation", auth.AllButRoot())
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.ok("mkdir", "/g")
	r.ok("touchz", "/g/n.txt")
	r.ok("chmod", "640", "/g/n.txt")
	r.env.IDs = cli.Identity{}
	want := "cat: Permission denied: user=65534 (root is mapped to this user: see 'dfs admin token --help'), access=READ"
	if code, _, errOut := r.run("cat", "/g/n.txt"); code != 1 || !strings.HasPrefix(errOut, want) {
		t.Errorf("exit %d: %s", code, errOut)
	}
	if code, _, _ := r.run("test", "-w", "/g/n.txt"); code != 1 {
		t.Errorf("nobody may write a file of alice's: exit %d", code)
	}
}

// TestLinksKeepTimes: cp -p sets the times of a symbolic link itself.
func TestLinksKeepTimes(t *testing.T) {
	r := newRig(t)
	r.place("/t/", "", recordedAt)
	if err := r.root().Symlink(t.Context(), "nowhere", "/t/link"); err != nil {
		t.Fatal(err)
	}
	old := recordedAt.Add(-time.Hour)
	if err := r.root().Lchtimes(t.Context(), "/t/link", old, old); err != nil {
		t.Fatal(err)
	}
	r.ok("cp", "-p", "/t", "/copy")
	if info, err := r.root().Lstat(t.Context(), "/copy/link"); err != nil || !info.ModTime().Equal(old) {
		t.Errorf("the copy of a link is of %v, want %v: %v", info.ModTime(), old, err)
	}
}

// TestRefusalNamesTheLimit: for a path outside the machine's subtree, the error names that limit
// and not the permissions, which would allow the access.
func TestRefusalNamesTheLimit(t *testing.T) {
	err := &fs.PathError{Op: "open", Path: "/etc", Err: dfserr.ForOS(dfserr.Errorf(dfserr.ErrOutside, "access is limited to /a"))}
	if got := cli.Describe(new(shell.FS).Explain(t.Context(), err, shell.ToRead, "/etc")); got != "Permission denied: access is limited to /a" {
		t.Error(got)
	}
}
