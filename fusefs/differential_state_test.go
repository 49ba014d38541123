package fusefs_test

import (
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// slots is how many files a sequence has open at most.
const slots = 6

// side is the directory of one sequence, on ext4 or in the cluster, with its open files.
type side struct {
	roots [2]string // by mount; on ext4 they are the same
	files [slots]*openFile
}

// openFile is a descriptor and its mapping.
type openFile struct {
	fd, mount, user int
	flags           int // of the open

	mapping []byte
	written bool // it has changed the file's content
}

// procPath names the file also when it has no name.
func (f *openFile) procPath() string { return fmt.Sprint("/proc/self/fd/", f.fd) }

func newSide(t *testing.T, name string, mounts ...string) *side {
	s := &side{roots: [2]string{filepath.Join(mounts[0], name), filepath.Join(mounts[1], name)}}
	must(t, unix.Mkdir(s.roots[0], 0o777))
	return s
}

func (s *side) path(mount int, name string) string { return s.roots[mount] + "/" + name }

func (s *side) close(slot int) error {
	f := s.files[slot]
	if s.files[slot] = nil; f.mapping != nil {
		unix.Munmap(f.mapping)
	}
	return unix.Close(f.fd)
}

func (s *side) closeAll() {
	for slot, f := range s.files {
		if f != nil {
			s.close(slot)
		}
	}
}

// remove deletes the local directory, with its immutable files.
func (s *side) remove(t *testing.T) {
	s.closeAll()
	for _, n := range s.walk() {
		if n.kind == unix.S_IFREG || n.kind == unix.S_IFDIR {
			must(t, setFlags(s.path(0, n.name), 0))
		}
	}
	must(t, os.RemoveAll(s.roots[0]))
}

// node is a name of the tree, and its S_IFMT bits.
type node struct {
	name string
	kind uint32
}

// walk lists the tree, from "." on.
func (s *side) walk() []node {
	all := []node{{".", unix.S_IFDIR}}
	for i := 0; i < len(all); i++ {
		if all[i].kind != unix.S_IFDIR {
			continue
		}
		entries, _ := os.ReadDir(s.path(0, all[i].name))
		for _, e := range entries {
			kind := map[os.FileMode]uint32{0: unix.S_IFREG, os.ModeDir: unix.S_IFDIR}[e.Type()]
			all = append(all, node{path.Join(all[i].name, e.Name()), kind})
		}
	}
	return all
}

const keptFlags = immutable | appendOnly | noDump | noAtime

// withFile opens a file or directory for reading.
func withFile(path string, use func(fd int) error) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return use(fd)
}

func setFlags(path string, flags int) error {
	return withFile(path, func(fd int) error {
		all, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
		if err != nil {
			return err
		}
		return unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(all)&^keptFlags|flags)
	})
}

// digest describes bytes by their length, and by a checksum for each page that is not all zeros.
func digest(b []byte) string {
	text := fmt.Sprint(len(b), " bytes")
	for i := 0; i < len(b); i += 4096 {
		if page := b[i:min(len(b), i+4096)]; slices.Max(page) > 0 {
			text += fmt.Sprintf(" %d:%06x", i/4096, crc32.ChecksumIEEE(page)>>8)
		}
	}
	return text
}

// setTimesBefore is later than every time that a call sets, and earlier than the present.
var setTimesBefore = time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)

// attributes describes what stat(2) returns, except what depends on the file system: inode numbers,
// blocks, the size of a directory, and the exact present.
func attributes(st *unix.Stat_t, withTime bool) string {
	text := fmt.Sprintf("mode %o, owner %d:%d, %d links", st.Mode, st.Uid, st.Gid, st.Nlink)
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		text += fmt.Sprint(", size ", st.Size)
	}
	if withTime && st.Mtim.Sec < setTimesBefore.Unix() {
		text += fmt.Sprint(", mtime ", st.Mtim)
	}
	return text
}

// state describes all that root can learn about a name or, with a path in /proc, an open file.
func state(path string, withTime bool) string {
	stat, list, get := unix.Lstat, unix.Llistxattr, unix.Lgetxattr
	if strings.HasPrefix(path, "/proc/") {
		stat, list, get = unix.Stat, unix.Listxattr, unix.Getxattr
	}
	var st unix.Stat_t
	if err := stat(path, &st); err != nil {
		return err.Error()
	}
	text, buf := attributes(&st, withTime), make([]byte, 1024)
	n, err := list(path, buf)
	for _, name := range slices.Sorted(strings.FieldsFuncSeq(string(buf[:max(0, n)]), func(r rune) bool { return r == 0 })) {
		n, err := get(path, name, buf)
		text += fmt.Sprintf(", %s=%x %v", name, buf[:max(0, n)], err)
	}
	switch kind := st.Mode & unix.S_IFMT; {
	case err != nil:
	case kind == unix.S_IFLNK:
		n, err = unix.Readlink(path, buf)
		text += ", target " + string(buf[:max(0, n)])
	case kind == unix.S_IFREG || kind == unix.S_IFDIR:
		err = withFile(path, func(fd int) error {
			flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
			text += fmt.Sprintf(", flags %#x, %v", flags&keptFlags, content(fd, &st))
			return err
		})
	}
	return fmt.Sprint(text, ", ", err)
}

// content describes the bytes of a file or the entries of a directory.
func content(fd int, st *unix.Stat_t) result {
	if st.Mode&unix.S_IFMT == unix.S_IFREG {
		b := make([]byte, st.Size+1)
		n, err := unix.Pread(fd, b, 0)
		return outcome(digest(b[:max(0, n)]), err)
	}
	var names []string
	for b := make([]byte, 4096); ; {
		n, err := unix.Getdents(fd, b)
		if n <= 0 {
			slices.Sort(names)
			return outcome(strings.Join(names, " "), err)
		}
		for _, e := range new(posix).parse(b[:n]) {
			names = append(names, fmt.Sprint(e.name, ":", e.typ))
		}
	}
}

func compareStates(what string, local *side, mount int, onLocal, onMount string) string {
	withTime := !local.writtenElsewhere(onLocal, mount)
	if want, got := state(onLocal, withTime), state(onMount, withTime); got != want {
		return fmt.Sprintf("%s is\n  on ext4:    %s\n  on a mount: %s\n", what, want, got)
	}
	return ""
}

func compareName(local, mounted *side, mount int, name string) string {
	return compareStates(fmt.Sprintf("%s, seen on mount %d,", name, mount), local, mount, local.path(0, name), mounted.path(mount, name))
}

// compareTrees compares every name. The listings of the directories show any that only the mount
// has.
func compareTrees(local, mounted *side, mount int) (difference string) {
	for _, n := range local.walk() {
		difference += compareName(local, mounted, mount, n.name)
	}
	return difference
}

// compareNamed compares the files that a call has named, and the directories that it may have
// changed.
func compareNamed(local, mounted *side, c *call) (difference string) {
	names := []string{c.path, c.path2}
	if c.kind.changesNames {
		names = append(names, path.Dir(c.path), path.Dir(c.path2))
	}
	if f := local.files[c.slot]; f != nil && (c.kind.onFile || c.kind.name == "open") {
		if now, _ := os.Readlink(f.procPath()); strings.HasSuffix(now, " (deleted)") {
			difference = compareStates("the open file", local, f.mount, f.procPath(), mounted.files[c.slot].procPath())
		} else {
			names = append(names, strings.TrimPrefix(now, local.path(0, "")))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name != "" {
			difference += compareName(local, mounted, c.observer, name)
		}
	}
	return difference
}
