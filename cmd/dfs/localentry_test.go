package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// These tests check that other users' entries in a destination directory cannot redirect a copy.

// newPipe creates a named pipe, and returns a function that returns what was written to it.
func newPipe(t *testing.T, path string) (written func() string) {
	t.Helper()
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Close(fd) })
	return func() string {
		b := make([]byte, 64)
		n, err := syscall.Read(fd, b)
		if err != nil {
			return ""
		}
		return string(b[:n])
	}
}

// TestGetStaysInItsDirectory: repeated gets of another user's files write nothing outside the local
// directory, even if an earlier get copied a symbolic link whose source is now a directory or a
// file.
func TestGetStaysInItsDirectory(t *testing.T) {
	suite.Need(t, suite.Root) // -p gives the copies to their owner
	r := newRig(t)
	ctx := t.Context()
	elsewhere := filepath.Join(r.dir, "home", ".ssh")
	if err := os.MkdirAll(elsewhere, 0o700); err != nil {
		t.Fatal(err)
	}
	device := filepath.Join(r.dir, "device") // stands for /dev/sda
	written := newPipe(t, device)
	r.place("/shared/", "", time.Time{})
	for name, to := range map[string]string{"/shared/a": elsewhere, "/shared/b": device} {
		if err := r.root().Symlink(ctx, to, name); err != nil {
			t.Fatal(err)
		}
	}
	copies := filepath.Join(r.dir, "copies")
	r.ok("get", "/shared", copies)
	for _, name := range []string{"/shared/a", "/shared/b"} {
		if err := r.root().Remove(ctx, name); err != nil {
			t.Fatal(err)
		}
	}
	r.place("/shared/a/", "", time.Time{})
	r.place("/shared/a/authorized_keys", "mine", time.Time{})
	r.place("/shared/b", "mine", time.Time{})
	const refused = "': is a symbolic link, which is not followed; use -f to replace it"
	r.fails([]string{"get: `" + copies + "/a" + refused, "get: `" + copies + "/b" + refused}, "get", "/shared/*", copies)
	r.ok("get", "-f", "-p", "/shared/*", copies)
	if _, err := os.Stat(filepath.Join(elsewhere, "authorized_keys")); err == nil {
		t.Error("'dfs get' has written into a directory that a link in the copy names")
	}
	if text := written(); text != "" {
		t.Errorf("'dfs get' has written %q to a device that a link in the copy names", text)
	}
	for _, name := range []string{"a/authorized_keys", "b"} {
		if got, err := os.ReadFile(filepath.Join(copies, name)); err != nil || string(got) != "mine" {
			t.Errorf("the copy's %s holds %q: %v", name, got, err)
		}
	}
	if info, err := os.Stat(elsewhere); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory elsewhere is now %v, %v", info, err)
	}
	r.noLeftovers()
}

// TestGetMeetsDevices: get neither writes to nor replaces a device or pipe inside the destination.
// It does write to one that the command line names.
func TestGetMeetsDevices(t *testing.T) {
	r := newRig(t)
	r.place("/d/", "", recordedAt)
	r.place("/d/pipe", "text", recordedAt)
	pipe := filepath.Join(r.dir, "into", "pipe")
	if err := os.Mkdir(filepath.Dir(pipe), 0o755); err != nil {
		t.Fatal(err)
	}
	written := newPipe(t, pipe)
	want := "get: `" + pipe + "': is a fifo; to write to it, specify it as the destination itself"
	r.fails([]string{want}, "get", "/d/pipe", filepath.Dir(pipe))
	r.fails([]string{want}, "get", "-f", "/d/pipe", filepath.Dir(pipe))
	r.ok("get", "/d/pipe", pipe)
	if text := written(); text != "text" {
		t.Errorf("the pipe got %q", text)
	}
}

// TestGetStaysWhileNamesChange puts a link in the place of a directory that a copy is filling, and
// of one that it has made.
func TestGetStaysWhileNamesChange(t *testing.T) {
	suite.Need(t, suite.Root) // -p gives the copies to their owner
	r := newRig(t)
	for _, path := range []string{"/d/", "/d/sub/", "/d/sub/deep/"} {
		r.place(path, "", recordedAt)
	}
	r.place("/d/sub/deep/f", bytesOf(10), recordedAt)
	r.place("/d/sub/f", bytesOf(9), recordedAt)
	elsewhere, copied := filepath.Join(r.dir, "elsewhere"), filepath.Join(r.dir, "copied")
	if err := os.Mkdir(elsewhere, 0o700); err != nil {
		t.Fatal(err)
	}
	var listings atomic.Int32 // the third is that of deep
	r.hook = func(op, _ string) error {
		if op != "ReadDir" || listings.Add(1) != 3 {
			return nil
		}
		return errors.Join(os.Rename(filepath.Join(copied, "sub"), filepath.Join(copied, "moved")), os.Symlink(elsewhere, filepath.Join(copied, "sub")))
	}
	r.ok("get", "-p", "/d", copied)
	if left, err := os.ReadDir(elsewhere); err != nil || len(left) > 0 {
		t.Errorf("written elsewhere: %v, %v", left, err)
	}
	if info, err := os.Stat(elsewhere); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory elsewhere is now %v, %v", info, err)
	}
	if got, err := os.ReadFile(filepath.Join(copied, "moved/deep/f")); err != nil || string(got) != bytesOf(10) {
		t.Errorf("%q, %v", got, err)
	}
}

// TestNamesLeadNowhere: whatever a master returns, a name must be a single entry of the destination
// directory, and ".." is refused.
func TestNamesLeadNowhere(t *testing.T) {
	r := newRig(t)
	r.place("/d/sub/", "", recordedAt)
	r.place("/d/sub/f", "f", recordedAt)
	names := []string{"..", ".", "", "../up", "a/../../up", "/up", "f"}
	for i := range len(names) - 1 {
		r.place(fmt.Sprint("/d/sub/", i), "hostile", recordedAt)
	}
	r.tamper = func(reply proto.Message) {
		if list, ok := reply.(*dfsv1.ReadDirReply); ok && len(list.GetEntries().GetNameBytes()) == len(names) {
			list.Entries.Names = []byte(strings.Join(names, ""))
			for i, name := range names {
				list.Entries.NameBytes[i] = uint32(len(name))
			}
		}
	}
	into := filepath.Join(r.dir, "a", "b")
	if err := os.MkdirAll(into, 0o755); err != nil {
		t.Fatal(err)
	}
	if code, _, errOut := r.run("get", "/d/sub", into); code != cli.ExitFailed || strings.Count(errOut, "\n") != 6 {
		t.Errorf("exit %d\n%s", code, errOut)
	}
	r.fails([]string{"get: `/d/sub/..': cannot derive a file name from this source; specify the full destination path"}, "get", "/d/sub/..", into)
	var all []string
	err := filepath.WalkDir(filepath.Join(r.dir, "a"), func(path string, _ fs.DirEntry, err error) error {
		all = append(all, strings.TrimPrefix(path, r.dir))
		return err
	})
	if want := []string{"/a", "/a/b", "/a/b/sub", "/a/b/sub/f"}; err != nil || !slices.Equal(all, want) {
		t.Errorf("there are now %q, %v", all, err)
	}
}

// TestCopiesStayBelow copies into a cluster directory in which other users have placed symbolic
// links to a directory and to files, also in the middle of a path.
func TestCopiesStayBelow(t *testing.T) {
	inMemory := newRig(t)
	inMemory.start()
	real, _ := newClusterRig(t)
	for name, r := range map[string]*rig{"in memory": inMemory, "on disks": real} {
		t.Run(name, func(t *testing.T) {
			r.t = t
			for path, n := range map[string]int{"sub/deep/f": 10, "sub/g": 11, "small": 12, "large": dfs.InlineMax + 9} {
				r.local("tree/"+path, bytesOf(n))
			}
			tree := filepath.Join(r.dir, "tree")
			r.ok("put", tree, "/tree")
			r.ok("mkdir", "-p", "/home/deep")
			r.ok("put", r.local("secret", "secret"), "/home/secret")
			links := []string{"ln -s /home /d/tree/sub", "ln -s /home/secret /d/tree/small", "ln -s /home/secret /d/tree/large"}
			for _, args := range [][]string{{"put", "-p", tree, "/d"}, {"put", tree, "/d"}, {"cp", "/tree", "/d"}} {
				r.ok("mkdir", "-p", "/d/tree")
				for _, line := range links {
					r.ok(strings.Fields(line)...)
				}
				verb := args[0]
				r.fails([]string{
					verb + ": `/d/tree/sub': is a symbolic link, which is not followed; use -f to replace it",
					verb + ": `/d/tree/small': File exists", verb + ": `/d/tree/large': File exists",
				}, args...)
				r.ok(append([]string{verb, "-f"}, args[1:]...)...)
				if got := r.ok("ls", "-C", "-R", "/home"); got != "/home/deep\n/home/secret\n" {
					t.Errorf("%q: /home holds\n%s", args, got)
				}
				if got := r.ok("cat", "/home/secret"); got != "secret" {
					t.Errorf("%q: what the link led to holds %q", args, got)
				}
				if got := r.ok("cat", "/d/tree/sub/deep/f", "/d/tree/sub/g", "/d/tree/small", "/d/tree/large"); got != bytesOf(10)+
					bytesOf(11)+bytesOf(12)+bytesOf(dfs.InlineMax+9) {
					t.Errorf("%q: the copy holds %d bytes", args, len(got))
				}
				r.ok("rm", "-r", "/d")
			}
		})
	}
}

// TestMoveRemovesItsOwn replaces a directory that moveFromLocal has stored with a symbolic link.
// Files of the same names in the link's target must remain.
func TestMoveRemovesItsOwn(t *testing.T) {
	r := newRig(t)
	r.local("tree/sub/f", "f")
	link, theirs := filepath.Join(r.dir, "tree/sub/link"), r.local("elsewhere/link", "theirs")
	if err := os.Symlink("f", link); err != nil {
		t.Fatal(err)
	}
	r.hook = func(op, name string) error {
		if op != "Create" || name != "link" {
			return nil
		}
		sub := filepath.Dir(link)
		return errors.Join(os.Rename(sub, sub+"2"), os.Symlink(filepath.Dir(theirs), sub))
	}
	code, _, errOut := r.run("moveFromLocal", "-P", "-t", "1", filepath.Join(r.dir, "tree"), "/t")
	if text, err := os.ReadFile(theirs); err != nil || string(text) != "theirs" || code != cli.ExitFailed {
		t.Errorf("exit %d, %q, %v\n%s", code, text, err, errOut)
	}
}

// TestWorkStaysBelow puts links in the place of directories and files of the cluster after a
// command has listed or made them, and before it changes them.
func TestWorkStaysBelow(t *testing.T) {
	r := newRig(t)
	r.local("tree/sub/small", "mine")
	r.local("tree/sub/large", bytesOf(dfs.InlineMax+1))
	tree := filepath.Join(r.dir, "tree")
	r.ok("put", tree, "/tree")
	root := r.root()
	for _, c := range []struct{ line, op, name string }{
		{"chmod -R 777 /t", "ReadDir", ""},
		{"chown -R bob /t", "ReadDir", ""},
		{"chgrp -R crew /t", "ReadDir", ""},
		{"put -p -f " + tree + " /t", "Create", "sub"},
		{"cp -p -f /tree /t", "Create", "sub"},
	} {
		r.ok("mkdir", "-p", "/t/sub", "/home")
		r.ok("put", r.local("small", "theirs"), r.local("large", "theirs"), "/home")
		r.ok("put", r.local("small", "theirs"), "/t/f")
		before, seen, swapped := r.ok("ls", "-R", "/home"), false, false
		var mu sync.Mutex
		r.hook = func(op, name string) (err error) { // swaps before the call that follows c.op
			mu.Lock()
			defer mu.Unlock()
			if !seen || swapped {
				seen = seen || op == c.op && (c.name == "" || name == c.name)
				return nil
			}
			swapped = true
			links := map[string]string{"/t/f": "/home/small", "/t/sub": "/home"}
			if c.op == "Create" {
				links = map[string]string{"/t/tree/sub": "/home"}
			}
			for at, to := range links {
				err = errors.Join(err, root.Rename(t.Context(), at, at+"2"), root.Symlink(t.Context(), to, at))
			}
			return err
		}
		code, _, errOut := r.run(strings.Fields(c.line)...)
		r.hook = nil
		if after := r.ok("ls", "-R", "/home"); !swapped || after != before {
			t.Errorf("dfs %s: exit %d, swapped %v, and /home was\n%sand is\n%s%s", c.line, code, swapped, before, after, errOut)
		}
		if got := r.ok("cat", "/home/small", "/home/large"); got != "theirstheirs" {
			t.Errorf("dfs %s: /home has %d bytes", c.line, len(got))
		}
		if c.op == "Create" && r.ok("cat", "/t/tree/sub2/small") != "mine" {
			t.Errorf("dfs %s: the copy is not where it was begun\n%s", c.line, errOut)
		}
		r.ok("rm", "-r", "/t", "/home")
	}
}
