package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// 'mount -a' runs the helper again if fstab does not spell the source as the mount table does.
func TestMountHelperAcceptsItsOwnMount(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	w.startMini()
	w.ok("mkdir", "/sub")
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	mnt, helper := w.mountPoint(), filepath.Join(w.dir, "mount.dfs")
	if err := os.Symlink(must(os.Executable()), helper); err != nil {
		t.Fatal(err)
	}
	for i, c := range []struct {
		source, options string
		ok              bool
	}{
		{masters, "rw,_netdev,bg", true},
		{masters, "rw,_netdev,bg", true},
		{"none", "rw", true},
		{masters + ":/sub", "rw", false},
		{masters, "ro", false},
	} {
		cmd := exec.Command(helper, c.source, mnt, "-o", c.options)
		cmd.Env = w.env
		if out, err := cmd.CombinedOutput(); (err == nil) != c.ok || !c.ok && !strings.Contains(string(out), "already") {
			t.Errorf("call %d, %+v: %v %s", i, c, err, out)
		}
	}
	if w.ok("umount", mnt); mounted(mnt) {
		t.Error("the helper has mounted twice")
	}
}

// The mount table has fstab's source, which need name neither the masters nor the directory.
func TestGuardsSeeThroughTheSource(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	w.startMini()
	w.ok("mkdir", "-p", "/sub/inner")
	mnt, helper := w.mountPoint(), filepath.Join(w.dir, "mount.dfs")
	if err := os.Symlink(must(os.Executable()), helper); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(mnt, "stray"), nil, 0o644); err != nil { // The helper mounts over it.
		t.Fatal(err)
	}
	mount := exec.Command(helper, "none", mnt, "-o", "subdir=/sub")
	mount.Env = w.env
	if out, err := mount.CombinedOutput(); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	for refusal, args := range map[string][]string{
		"is inside the cluster that it backs up": {"admin", "backup", mnt + "/backup"},
		"the destination contains the source":    {"sync", "-f", "--delete", "file://" + mnt + "/inner", "/sub"},
	} {
		if out, err := w.command(t.Context(), args...).CombinedOutput(); err == nil || !strings.Contains(string(out), refusal) {
			t.Errorf("dfs %v: %v %s", args, err, out)
		}
	}
	w.ok("umount", mnt)
}
