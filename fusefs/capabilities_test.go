package fusefs_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// fileCapabilities is the attribute that grants capabilities to a program, and netRaw is its value
// for cap_net_raw+ep.
const fileCapabilities = "security.capability"

var netRaw = []byte{1, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}

// changedPrograms has users modify programs that have capabilities, in every possible way. The
// changes must succeed and remove the capabilities.
func changedPrograms(t *testing.T, dir string) {
	const owner, group = 4101, 4102
	page, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // aligned for O_DIRECT
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(page)
	writes := func(flags int) func(string) error {
		return func(name string) error {
			fd, err := unix.Open(name, flags, 0)
			if err != nil {
				return err
			}
			_, err = unix.Write(fd, page)
			return errors.Join(err, unix.Close(fd))
		}
	}
	name := filepath.Join(dir, "tool")
	passed := -1
	defer func() { unix.Close(passed) }()
	for _, c := range []struct {
		what string
		do   func(name string) error
		not  int // the user who may not do this to any file
	}{
		{"write", writes(unix.O_WRONLY), 0},
		{"write to be read, too", writes(unix.O_RDWR), 0},
		{"append", writes(unix.O_WRONLY | unix.O_APPEND), 0},
		{"write past the page cache", writes(unix.O_WRONLY | unix.O_DIRECT), 0},
		{"cut off as it is opened", writes(unix.O_WRONLY | unix.O_TRUNC), 0},
		{"truncate", func(name string) error { return unix.Truncate(name, 100) }, 0},
		{"give away to the group", func(name string) error { return unix.Chown(name, -1, group) }, owner + 1},
		{"write through a descriptor of root's", func(string) error { _, err := unix.Write(passed, page); return err }, 0},
	} {
		for _, uid := range []int{0, owner, owner + 1} {
			if uid != 0 && uid == c.not {
				continue
			}
			_ = os.Remove(name)
			if passed >= 0 {
				unix.Close(passed)
			}
			err := errors.Join(os.WriteFile(name, make([]byte, 8192), 0o700), os.Chown(name, owner, group),
				os.Chmod(name, 0o775), unix.Setxattr(name, fileCapabilities, netRaw, 0))
			if err == nil {
				passed, err = unix.Open(name, unix.O_WRONLY, 0)
			}
			if err != nil {
				t.Fatal(err)
			}
			asUser(t, uid, group, nil, func() { err = c.do(name) })
			if err != nil {
				t.Errorf("%s as user %d: %v", c.what, uid, err)
			}
			if _, err := unix.Getxattr(name, fileCapabilities, make([]byte, 100)); !errors.Is(err, unix.ENODATA) {
				t.Errorf("%s as user %d: the program still has capabilities: %v", c.what, uid, err)
			}
		}
	}
	// An installer sets them on a file that it has just written, and then closes it.
	f, err := os.Create(name)
	if err == nil {
		_, err = f.Write(make([]byte, 100_000))
		err = errors.Join(err, unix.Fsetxattr(int(f.Fd()), fileCapabilities, netRaw, 0), f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unix.Getxattr(name, fileCapabilities, make([]byte, 100)); err != nil {
		t.Errorf("capabilities that were given before the close: %v", err)
	}
}

// openDir returns a local directory that every user can reach.
func openDir(t *testing.T) string {
	dir := t.TempDir()
	for d := dir; d != os.TempDir() && d != "/"; d = filepath.Dir(d) {
		if err := os.Chmod(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestChangedPrograms(t *testing.T) {
	suite.Long(t)
	mount, _ := mountCluster(t)
	t.Run("local", func(t *testing.T) { changedPrograms(t, openDir(t)) })
	t.Run("mount", func(t *testing.T) { changedPrograms(t, freshDir(t, mount)) })
}

// asUserWith is asUser for a thread that has kept some capabilities.
func asUserWith(t *testing.T, uid, gid int, capabilities []int, f func()) {
	t.Helper()
	asUser(t, 0, 0, nil, func() {
		var set [2]unix.CapUserData
		for _, c := range capabilities {
			set[c/32].Permitted |= 1 << (c % 32)
			set[c/32].Effective |= 1 << (c % 32)
		}
		for _, call := range [][4]uintptr{
			{unix.SYS_PRCTL, unix.PR_SET_KEEPCAPS, 1},
			{unix.SYS_SETRESGID, uintptr(gid), uintptr(gid), uintptr(gid)},
			{unix.SYS_SETRESUID, uintptr(uid), uintptr(uid), uintptr(uid)},
		} {
			if _, _, e := unix.RawSyscall(call[0], call[1], call[2], call[3]); e != 0 {
				t.Errorf("call %d: %v", call[0], e)
				return
			}
		}
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &set[0]); err != nil {
			t.Error(err)
			return
		}
		f()
	})
}

// capableCases checks that a capability lets a user do what is refused without it.
func capableCases(t *testing.T, dir string) {
	const user, other, group = 4101, 4201, 4202
	in := func(name string) string { return filepath.Join(dir, name) }
	for _, c := range []struct {
		what string
		with int
		do   func() error
	}{
		{"read", unix.CAP_DAC_READ_SEARCH, func() error { _, err := os.ReadFile(in("closed/f")); return err }},
		{"list", unix.CAP_DAC_READ_SEARCH, func() error { _, err := os.ReadDir(in("closed")); return err }},
		{"write", unix.CAP_DAC_OVERRIDE, func() error { return os.WriteFile(in("closed/f"), []byte("new"), 0) }},
		{"make and remove", unix.CAP_DAC_OVERRIDE, func() error { return errors.Join(os.Mkdir(in("closed/d"), 0o700), os.Remove(in("closed/d"))) }},
		{"give away", unix.CAP_CHOWN, func() error { return errors.Join(os.Chown(in("f"), user, 4302), os.Chown(in("f"), other, group)) }},
		{"change the mode", unix.CAP_FOWNER, func() error { return os.Chmod(in("f"), 0o640) }},
		{"set times", unix.CAP_FOWNER, func() error { return unix.Utimes(in("f"), []unix.Timeval{{Sec: 1}, {Sec: 2}}) }},
		{"remove from a sticky directory", unix.CAP_FOWNER, func() error { return os.Remove(in("sticky/f")) }},
		{"give capabilities", unix.CAP_SETFCAP, func() error { return unix.Setxattr(in("f"), fileCapabilities, netRaw, 0) }},
		{"make a device", unix.CAP_MKNOD, func() error { return unix.Mknod(in("open/null"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))) }},
		{"set a trusted attribute", unix.CAP_SYS_ADMIN, func() error { return unix.Setxattr(in("f"), "trusted.a", []byte("b"), 0) }},
		{"read a trusted attribute", unix.CAP_SYS_ADMIN, func() error { _, err := unix.Getxattr(in("f"), "trusted.a", make([]byte, 10)); return err }},
	} {
		for _, d := range []struct {
			name string
			mode uint32
		}{{"closed", 0o700}, {"sticky", 0o1777}, {"open", 0o777}} {
			_ = unix.Mkdir(in(d.name), 0o700)
			if err := errors.Join(unix.Chown(in(d.name), other, group), unix.Chmod(in(d.name), d.mode)); err != nil {
				t.Fatal(err)
			}
		}
		for _, f := range []string{"f", "closed/f", "sticky/f"} {
			if err := errors.Join(os.WriteFile(in(f), []byte("text"), 0o600), os.Chown(in(f), other, group)); err != nil {
				t.Fatal(err)
			}
		}
		asUserWith(t, user, user, nil, func() {
			if err := c.do(); !errors.Is(err, os.ErrPermission) && !errors.Is(err, unix.ENODATA) {
				t.Errorf("%s without capabilities: %v", c.what, err)
			}
		})
		asUserWith(t, user, user, []int{c.with}, func() {
			if err := c.do(); err != nil {
				t.Errorf("%s: %v", c.what, err)
			}
		})
	}
	// The kernel clears setgid silently.
	for _, capabilities := range [][]int{{unix.CAP_FOWNER}, {unix.CAP_FOWNER, unix.CAP_FSETID}} {
		asUserWith(t, user, user, capabilities, func() {
			var st unix.Stat_t
			if err := errors.Join(unix.Chmod(in("f"), 0o2755), unix.Stat(in("f"), &st)); err != nil || st.Mode&unix.S_ISGID != 0 != (len(capabilities) == 2) {
				t.Errorf("setgid with capabilities %v: mode %o, %v", capabilities, st.Mode, err)
			}
		})
	}
}

// inNamespace runs a command as root of a user namespace that maps some of this namespace's users,
// and returns its output.
func inNamespace(ids []syscall.SysProcIDMap, command string, args ...string) (string, error) {
	cmd := exec.Command(command, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// namespaceCases checks that a container's root is privileged only over the container's users.
func namespaceCases(t *testing.T, dir string) {
	const user, other, first = 4101, 4201, 100_000
	container := []syscall.SysProcIDMap{{ContainerID: 0, HostID: user, Size: 1}, {ContainerID: 1, HostID: first, Size: 1000}}
	in := func(name string) string { return filepath.Join(dir, name) }
	make := func(name string, uid, gid int) {
		if err := errors.Join(os.WriteFile(in(name), []byte("text"), 0o600), os.Chown(in(name), uid, gid), os.Chmod(in(name), 0o400)); err != nil {
			t.Fatal(err)
		}
	}
	make("own", user, user)
	make("inside", first+5, first+5)
	make("half", first+5, other)
	make("others", other, other)
	if out, err := inNamespace(container, "chown", "999:999", in("own")); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if info, err := os.Stat(in("own")); err != nil || info.Sys().(*syscall.Stat_t).Uid != first+998 {
		t.Errorf("%+v, %v", info, err)
	}
	for _, c := range []struct {
		name string
		may  bool
	}{{"own", true}, {"inside", true}, {"half", false}, {"others", false}} {
		out, err := inNamespace(container, "cat", in(c.name))
		if may := err == nil; may != c.may || !may && !strings.Contains(out, "Permission denied") {
			t.Errorf("root of the container reads %s: %q, %v", c.name, out, err)
		}
	}
}

// TestCapabilities compares a mount with a local file system.
func TestCapabilities(t *testing.T) {
	suite.Long(t)
	mount, _ := mountCluster(t)
	for name, dir := range map[string]string{"local": openDir(t), "mount": freshDir(t, mount)} {
		t.Run(name, func(t *testing.T) {
			capableCases(t, dir)
			namespaceCases(t, dir)
		})
	}
}

// TestShownOwners uses the fact that any user gets all capabilities over their own files in their
// own namespace. On a mount that shows all files as theirs, the kernel lets them read other users'
// files, but the master must not.
func TestShownOwners(t *testing.T) {
	const user, other = 4101, 4201
	mount, _ := mountCluster(t)
	dir := freshDir(t, mount)
	shown, _ := mountOf(t, masters(t), "uid=4101")
	for name, uid := range map[string]int{"own": user, "others": other} {
		f := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(f, []byte("text"), 0o600), os.Chown(f, uid, user), os.Chmod(f, 0o200)); err != nil {
			t.Fatal(err)
		}
	}
	unshared := []syscall.SysProcIDMap{{ContainerID: 0, HostID: user, Size: 1}}
	read := func(name string) (string, error) {
		return inNamespace(unshared, "cat", filepath.Join(shown, filepath.Base(dir), name))
	}
	if out, err := read("own"); err != nil || out != "text" {
		t.Errorf("the user's own file: %q, %v", out, err)
	}
	if out, err := read("others"); err == nil || !strings.Contains(out, "Permission denied") {
		t.Errorf("another user's file: %q, %v", out, err)
	}
}
