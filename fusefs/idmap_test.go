package fusefs_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// mountWithOwners mounts a directory elsewhere with ids from 1000 on shown as those from 201000 on,
// as runc does for a container with a user namespace.
func mountWithOwners(t *testing.T, dir string) string {
	t.Helper()
	ids := []syscall.SysProcIDMap{{ContainerID: 1000, HostID: 201000, Size: 1000}}
	holder := exec.Command("cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids}
	in, err := holder.StdinPipe()
	if err == nil {
		err = holder.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Wait()
	defer in.Close()
	ns, err := os.Open(filepath.Join("/proc", strconv.Itoa(holder.Process.Pid), "ns/user"))
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(tree)
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ns.Fd())}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		t.Fatalf("mount_setattr: %v", err)
	}
	to := mountPoint(t)
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, to, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		t.Fatal(err)
	}
	return to
}

// The mount sets a new file's owner in a second step, which must not cost it setuid and setgid. A
// truncation drops them as on any mount.
func TestMappedKeepsTheMode(t *testing.T) {
	suite.Need(t, "Linux 6.12")
	mount, _ := mountOf(t, masters(t), "idmap")
	p := &posix{TB: t, dir: freshDir(t, mount), mount: true}
	for uid, truncated := range map[int]uint32{0: 0o6755, 1000: 0o755} {
		p.as(uid, uid, nil, func() {
			opened, made := fmt.Sprint("open", uid), fmt.Sprint("mknod", uid)
			p.open(opened, unix.O_CREAT|unix.O_WRONLY, 0o6755)
			p.must(unix.Mknod(p.p(made), unix.S_IFREG|0o6755, 0))
			p.equal([2]uint32{p.perm(opened), p.perm(made)}, [2]uint32{0o6755, 0o6755})
			p.open(opened, unix.O_TRUNC|unix.O_WRONLY, 0)
			p.must(unix.Truncate(p.p(made), 1))
			p.equal([2]uint32{p.perm(opened), p.perm(made)}, [2]uint32{truncated, truncated})
		})
	}
}

// TestMapped mounts a directory for a container, whose users can access only their own files.
func TestMapped(t *testing.T) {
	suite.Need(t, "Linux 6.12")
	mount, _ := mountOf(t, masters(t), "idmap")
	dir := freshDir(t, mount)
	if err := os.Chown(dir, 1000, 1000); err != nil {
		t.Fatal(err)
	}
	for name, owner := range map[string]int{"own": 1000, "others": 1001, "roots": 0} {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(name, []byte("secret"), 0o600), os.Chown(name, owner, owner)); err != nil {
			t.Fatal(err)
		}
	}
	read := func(name string, want error) {
		t.Helper()
		if got, err := os.ReadFile(name); !errors.Is(err, want) || err == nil && string(got) != "secret" {
			t.Errorf("%s: %q, %v, want %v", name, got, err, want)
		}
	}
	ownerOf := func(name string, want uint32) {
		t.Helper()
		var st unix.Stat_t
		if err := unix.Lstat(name, &st); err != nil || st.Uid != want || st.Gid != want {
			t.Errorf("%s belongs to %d:%d, %v, want %d", name, st.Uid, st.Gid, err, want)
		}
	}
	shown := mountWithOwners(t, dir)
	makeAll := func(in string) error {
		return errors.Join(os.WriteFile(filepath.Join(in, "file"), []byte("secret"), 0o600), os.Mkdir(filepath.Join(in, "dir"), 0o700),
			os.Symlink("file", filepath.Join(in, "link")), os.WriteFile(filepath.Join(in, "dir/below"), nil, 0o600), os.Chmod(filepath.Join(in, "file"), 0o640))
	}
	asUser(t, 201000, 201000, nil, func() {
		read(filepath.Join(shown, "own"), nil)
		read(filepath.Join(shown, "others"), fs.ErrPermission)
		read(filepath.Join(shown, "roots"), fs.ErrPermission)
		read(filepath.Join(dir, "own"), fs.ErrPermission) // the user has another id there
		if err := makeAll(shown); err != nil {
			t.Error(err)
		}
		if err := os.Chown(filepath.Join(shown, "file"), 201001, -1); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("a user gives a file away: %v", err)
		}
	})
	for _, name := range []string{"file", "dir", "link", "dir/below"} {
		ownerOf(filepath.Join(dir, name), 1000)
		ownerOf(filepath.Join(shown, name), 201000)
	}
	// The container's root may chown files among the container's users, as images do at startup,
	// but no other files.
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: 201000, Size: 100}}
	for name, want := range map[string]uint32{"file": 1005, "roots": 0} {
		chown := exec.Command("chown", "5:5", filepath.Join(shown, name))
		chown.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, Credential: &syscall.Credential{}}
		if out, err := chown.CombinedOutput(); (err == nil) != (want != 0) {
			t.Errorf("chown of %s in the container: %v %s", name, err, out)
		}
		ownerOf(filepath.Join(dir, name), want)
	}
	asUser(t, 1005, 1005, nil, func() {
		read(filepath.Join(dir, "file"), nil)
		read(filepath.Join(dir, "others"), fs.ErrPermission)
	})
}
