package fusefs_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfs"
)

// call is one step of the differential test, with all its arguments, so that it can be replayed.
type call struct {
	kind        *callKind
	user        int
	mount       int // for a call on an open file, the mount of its open counts
	observer    int // the mount through which the state is compared afterwards
	slot        int
	path, path2 string
	text        string // a link's target, or an attribute's name
	value       []byte
	flags, mode int
	uid, gid    int
	off, size   int
}

func (c *call) String() string {
	text := fmt.Sprintf("%s on mount %d: %s", users[c.user].name, c.mount, c.kind.name)
	if c.kind.onFile || c.kind.name == "open" {
		text += fmt.Sprint(" #", c.slot)
	}
	for _, arg := range []struct {
		format string
		value  any
	}{
		{" %s", c.path},
		{" %s", c.path2},
		{" %q", c.text},
		{" value=%x", string(c.value)},
		{" flags=%#o", c.flags},
		{" mode=%#o", c.mode},
		{" uid=%d", c.uid},
		{" gid=%d", c.gid},
		{" off=%d", c.off},
		{" size=%d", c.size},
	} {
		if arg.value != "" && arg.value != 0 {
			text += fmt.Sprintf(arg.format, arg.value)
		}
	}
	return fmt.Sprintf("%s (observed on %d)", text, c.observer)
}

// result is what a call returns.
type result struct {
	value string
	errno syscall.Errno
}

func (r result) String() string {
	if r.errno != 0 {
		return unix.ErrnoName(r.errno)
	}
	return cmp.Or(r.value, "ok")
}

func outcome(value any, err error) result {
	if err != nil {
		return result{errno: err.(syscall.Errno)}
	}
	return result{value: fmt.Sprint(value)}
}

func status(err error) result { return outcome("", err) }

// callKind says how to draw the arguments of a system call, and how to make it.
type callKind struct {
	name         string
	weight       int
	onFile       bool // it uses the open file in the call's slot
	changesNames bool
	draw         func(g *generator, c *call)
	do           func(s *side, c *call) result
}

// generator draws the calls of one sequence. It picks mostly names that exist on the local side.
type generator struct {
	*rand.Rand
	t           testing.TB
	kinds       []*callKind // each as often as its weight says
	left        int
	mount       int
	stickiness  int  // one call in so many changes the mount
	looksAcross bool // the observer may be the other mount, whose looks end leases and refresh dentries
	tree        []node
}

func newGenerator(t testing.TB, seed uint64) *generator {
	g := &generator{t: t, Rand: rand.New(rand.NewPCG(seed, 0)), left: sequenceCalls}
	g.stickiness, g.looksAcross = g.pick(1, 4, 30), g.IntN(2) == 0
	for _, k := range slices.Concat(nameCalls(), attributeCalls(), fileCalls()) {
		g.kinds = append(g.kinds, slices.Repeat([]*callKind{k}, k.weight)...)
	}
	return g
}

func (g *generator) pick[T any](choices ...T) T { return choices[g.IntN(len(choices))] }

// sometimes returns flag one time in n, and else 0.
func (g *generator) sometimes(flag, n int) int {
	if g.IntN(n) == 0 {
		return flag
	}
	return 0
}

func (g *generator) next(local *side) *call {
	if g.left--; g.left < 0 {
		return nil
	}
	if g.tree == nil {
		g.tree = local.walk()
	}
	g.mount ^= g.sometimes(1, g.stickiness)
	for {
		c := &call{kind: g.pick(g.kinds...), user: g.pick(0, 0, 1, 2), mount: g.mount, slot: g.IntN(slots)}
		f := local.files[c.slot]
		if c.kind.onFile && f == nil || c.kind.name == "open" && f != nil {
			continue
		}
		if c.kind.onFile {
			if c.mount = f.mount; g.IntN(10) > 0 { // else the descriptor was passed on
				c.user = f.user
			}
		}
		if c.observer = c.mount; g.looksAcross {
			c.observer = g.IntN(2)
		}
		if c.kind.draw != nil {
			c.kind.draw(g, c)
		}
		if c.kind.changesNames {
			g.tree = nil
		}
		return c
	}
}

// existing returns a name of a kind, 0 for any, and now and then some other name.
func (g *generator) existing(kind uint32) string {
	fit := slices.DeleteFunc(slices.Clone(g.tree[1:]), func(n node) bool { return kind != 0 && n.kind != kind })
	if len(fit) == 0 || g.IntN(15) == 0 {
		return g.child()
	}
	return g.pick(fit...).name
}

// child returns a name below one that exists, mostly in a directory.
func (g *generator) child() string {
	for {
		if n := g.pick(g.tree...); n.kind == unix.S_IFDIR || g.IntN(20) == 0 {
			return path.Join(n.name, g.pick("a", "b", "c", "d", "e"))
		}
	}
}

func (g *generator) permissions() int {
	return g.pick(0o777, 0o777, 0o777, 0o775, 0o766, 0o666, 0o755, g.IntN(0o1000)) |
		g.sometimes(unix.S_ISUID, 5) | g.sometimes(unix.S_ISGID, 5) | g.sometimes(unix.S_ISVTX, 8)
}

// maxSize bounds offsets and sizes. It is above the most that the kernel sends in one request.
const maxSize = 160 << 10

// span draws a range. Files of up to one page are stored in their inodes.
func (g *generator) span(c *call) {
	length := func() int { return g.IntN(g.pick(100, 4096, 4096, 20_000, 20_000, maxSize)) &^ g.sometimes(4095, 4) }
	c.off, c.size = length(), max(1, length())
}

func (g *generator) owner(c *call) {
	c.uid, c.gid = g.pick(-1, -1, 0, alice, bob), g.pick(-1, 0, team, nobody)
}

func (g *generator) acl() []byte {
	perm := func() int { return g.pick(7, 7, 6, g.IntN(8)) }
	text := fmt.Sprintf("u::%d g::%d o::%d", perm(), perm(), perm())
	if g.IntN(4) > 0 {
		text += fmt.Sprintf(" u:%d:%d g:%d:%d m::%d", g.pick(alice, bob), perm(), g.pick(team, nobody), perm(), perm())
	}
	return aclOf(g.t, text)
}

// onPath makes a call with its first path, and onPaths with both.
func onPath(do func(path string, c *call) error) func(*side, *call) result {
	return func(s *side, c *call) result { return status(do(s.path(c.mount, c.path), c)) }
}

func onPaths(do func(from, to string, c *call) error) func(*side, *call) result {
	return func(s *side, c *call) result { return status(do(s.path(c.mount, c.path), s.path(c.mount, c.path2), c)) }
}

// onFD makes a call with its descriptor.
func onFD(do func(fd int, c *call) error) func(*side, *call) result {
	return func(s *side, c *call) result { return status(do(s.files[c.slot].fd, c)) }
}

func nameCalls() []*callKind {
	newName := func(g *generator, c *call) { c.path, c.mode = g.child(), g.permissions() }
	kinds := []*callKind{
		{name: "mkdir", weight: 12, draw: newName, do: onPath(func(p string, c *call) error { return unix.Mkdir(p, uint32(c.mode)) })},
		{name: "mknod", weight: 3, draw: func(g *generator, c *call) {
			newName(g, c)
			c.mode |= g.pick(unix.S_IFREG, unix.S_IFSOCK)
		}, do: onPath(func(p string, c *call) error { return unix.Mknod(p, uint32(c.mode), 0) })},
		{name: "symlink", weight: 3, draw: func(g *generator, c *call) {
			c.path, c.text = g.child(), g.pick("a", "b", "c", "a/b")
		}, do: onPath(func(p string, c *call) error { return unix.Symlink(c.text, p) })},
		{name: "link", weight: 5, draw: func(g *generator, c *call) {
			c.path, c.path2 = g.existing(g.pick[uint32](0, unix.S_IFREG)), g.child()
		}, do: onPaths(func(from, to string, _ *call) error { return unix.Link(from, to) })},
		{name: "linkat", weight: 3, onFile: true, draw: func(g *generator, c *call) { c.path2 = g.child() }, do: func(s *side, c *call) result {
			return status(unix.Linkat(unix.AT_FDCWD, s.files[c.slot].procPath(), unix.AT_FDCWD, s.path(c.mount, c.path2), unix.AT_SYMLINK_FOLLOW))
		}},
		{name: "unlink", weight: 7, draw: func(g *generator, c *call) { c.path = g.existing(0) }, do: onPath(func(p string, _ *call) error { return unix.Unlink(p) })},
		{name: "rmdir", weight: 5, draw: func(g *generator, c *call) { c.path = g.existing(unix.S_IFDIR) }, do: onPath(func(p string, _ *call) error { return unix.Rmdir(p) })},
		{name: "rename", weight: 22, draw: func(g *generator, c *call) {
			c.path, c.path2, c.flags = g.existing(g.pick[uint32](0, unix.S_IFDIR)), g.child(), g.pick(0, 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE)
			if c.flags == unix.RENAME_EXCHANGE {
				c.path2 = g.existing(0)
			}
		}, do: onPaths(func(from, to string, c *call) error {
			return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, uint(c.flags))
		})},
		{name: "open", weight: 70, draw: drawOpen, do: doOpen},
	}
	for _, k := range kinds {
		k.changesNames = true
	}
	return append(kinds, &callKind{name: "list the large directory", weight: 1, draw: func(g *generator, c *call) {
		c.user, c.size, c.off = 0, g.pick(200, 2048, 4096, 32<<10, 200+g.IntN(8000)), g.IntN(1<<30)
	}, do: listLargeDir})
}

func drawOpen(g *generator, c *call) {
	c.flags = g.pick(unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR) | g.sometimes(unix.O_APPEND, 4) | g.sometimes(unix.O_DIRECT, 5) |
		g.sometimes(g.pick(unix.O_SYNC, unix.O_DSYNC), 8) | g.sometimes(unix.O_TRUNC, 8) | g.sometimes(unix.O_NOFOLLOW, 10) | g.sometimes(unix.O_NOATIME, 15)
	switch k := g.IntN(20); {
	case k == 0:
		c.path, c.mode = g.existing(unix.S_IFDIR), g.permissions()
		c.flags |= unix.O_TMPFILE | g.sometimes(unix.O_EXCL, 4)
	case k < 8:
		c.path, c.mode = g.child(), g.permissions()
		c.flags |= unix.O_CREAT | g.sometimes(unix.O_EXCL, 4)
	default:
		c.path = g.existing(unix.S_IFREG)
	}
}

// doOpen keeps a regular file open, and lists a directory.
func doOpen(s *side, c *call) result {
	fd, err := unix.Open(s.path(c.mount, c.path), c.flags|unix.O_CLOEXEC, uint32(c.mode))
	if err != nil {
		return status(err)
	}
	var st unix.Stat_t
	if err = unix.Fstat(fd, &st); err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
		defer unix.Close(fd)
		return content(fd, &st)
	}
	s.files[c.slot] = &openFile{fd: fd, mount: c.mount, user: c.user, flags: c.flags}
	return status(err)
}

const capabilityAttribute = "security.capability"

// capabilityValue returns a struct vfs_cap_data with some permitted capabilities.
func capabilityValue(permitted byte) []byte { return []byte{0, 0, 0, 2, permitted, 19: 0} }

func attributeCalls() []*callKind {
	anyName := func(g *generator, c *call) { c.path = g.existing(0) }
	attribute := func(g *generator, c *call) {
		c.path, c.text = g.existing(0), g.pick("user.a", "user.a", "user.b", "trusted.a", accessACL, defaultACL, capabilityAttribute)
	}
	set := onPath(func(p string, c *call) error { return unix.Setxattr(p, c.text, c.value, c.flags) })
	return []*callKind{
		{name: "chmod", weight: 12, draw: func(g *generator, c *call) {
			c.path, c.mode = g.existing(0), g.permissions()
		}, do: onPath(func(p string, c *call) error { return unix.Chmod(p, uint32(c.mode)) })},
		{name: "fchmod", weight: 5, onFile: true, draw: func(g *generator, c *call) { c.mode = g.permissions() }, do: onFD(func(fd int, c *call) error {
			return unix.Fchmod(fd, uint32(c.mode))
		})},
		{name: "lchown", weight: 8, draw: func(g *generator, c *call) {
			anyName(g, c)
			g.owner(c)
		}, do: onPath(func(p string, c *call) error { return unix.Lchown(p, c.uid, c.gid) })},
		{name: "fchown", weight: 3, onFile: true, draw: (*generator).owner, do: onFD(func(fd int, c *call) error { return unix.Fchown(fd, c.uid, c.gid) })},
		{name: "utimensat", weight: 10, draw: func(g *generator, c *call) {
			c.path, c.off = g.existing(0), g.pick(0, 1, 1, 1)*g.IntN(1e8)
		}, do: onPath(func(p string, c *call) error {
			if c.off == 0 {
				return unix.UtimesNano(p, nil)
			}
			at := unix.Timespec{Sec: int64(c.off), Nsec: int64(c.off)}
			return unix.UtimesNano(p, []unix.Timespec{at, at})
		})},
		{name: "truncate", weight: 6, draw: func(g *generator, c *call) {
			g.span(c)
			c.path, c.size = g.existing(unix.S_IFREG), 0
		}, do: onPath(func(p string, c *call) error { return unix.Truncate(p, int64(c.off)) })},
		{name: "access", weight: 5, draw: func(g *generator, c *call) {
			c.path, c.mode = g.existing(0), g.IntN(8)
		}, do: onPath(func(p string, c *call) error { return unix.Faccessat2(unix.AT_FDCWD, p, uint32(c.mode), 0) })},
		{name: "chattr", weight: 14, draw: func(g *generator, c *call) {
			c.path = g.existing(g.pick[uint32](unix.S_IFREG, unix.S_IFREG, unix.S_IFREG, unix.S_IFDIR))
			c.flags = g.pick(0, 0, immutable, appendOnly) | g.sometimes(g.pick(noDump, noAtime), 6)
		}, do: onPath(func(p string, c *call) error { return setFlags(p, c.flags) })},
		{name: "setfacl", weight: 10, draw: func(g *generator, c *call) {
			c.path, c.text, c.value = g.existing(0), g.pick(accessACL, accessACL, defaultACL), g.acl()
		}, do: set},
		{name: "setxattr", weight: 6, draw: func(g *generator, c *call) {
			c.path, c.text = g.existing(0), g.pick("user.a", "user.b", "trusted.a", capabilityAttribute)
			c.value, c.flags = capabilityValue(byte(g.IntN(256))), g.pick(0, 0, unix.XATTR_CREATE, unix.XATTR_REPLACE)
		}, do: set},
		{name: "removexattr", weight: 4, draw: attribute, do: onPath(func(p string, c *call) error { return unix.Removexattr(p, c.text) })},
		{name: "getxattr", weight: 4, draw: attribute, do: func(s *side, c *call) result {
			b := make([]byte, 200)
			n, err := unix.Getxattr(s.path(c.mount, c.path), c.text, b)
			return outcome(b[:max(0, n)], err)
		}},
	}
}

func fileCalls() []*callKind {
	kinds := []*callKind{
		{name: "close", weight: 16, do: func(s *side, c *call) result { return status(s.close(c.slot)) }},
		{name: "pwritev2", weight: 55, draw: func(g *generator, c *call) {
			g.span(c)
			c.flags = g.sometimes(g.pick(unix.RWF_DSYNC, unix.RWF_SYNC), 15)
		}, do: func(s *side, c *call) result {
			return transfer(s, c, func(fd int, b []byte, off int64) result {
				c.fill(b)
				return outcome(unix.Pwritev2(fd, [][]byte{b}, off, c.flags))
			})
		}},
		{name: "pread", weight: 20, draw: (*generator).span, do: func(s *side, c *call) result {
			return transfer(s, c, func(fd int, b []byte, off int64) result {
				n, err := unix.Pread(fd, b, off)
				return outcome(digest(b[:max(0, n)]), err)
			})
		}},
		{name: "F_SETFL", weight: 12, draw: func(g *generator, c *call) {
			c.flags = g.sometimes(unix.O_APPEND, 2) | g.sometimes(unix.O_DIRECT, 4)
		}, do: onFD(func(fd int, c *call) error {
			_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, c.flags)
			return err
		})},
		{name: "ftruncate", weight: 8, draw: (*generator).span, do: onFD(func(fd int, c *call) error { return unix.Ftruncate(fd, int64(c.off)) })},
		{name: "fallocate", weight: 14, draw: func(g *generator, c *call) {
			const keep, zero = unix.FALLOC_FL_KEEP_SIZE, unix.FALLOC_FL_ZERO_RANGE
			g.span(c)
			c.flags = g.pick(0, keep, unix.FALLOC_FL_PUNCH_HOLE|keep, unix.FALLOC_FL_PUNCH_HOLE|keep, zero, zero|keep)
		}, do: onFD(func(fd int, c *call) error { return unix.Fallocate(fd, uint32(c.flags), int64(c.off), int64(c.size)) })},
		{name: "fsync", weight: 3, do: onFD(func(fd int, _ *call) error { return unix.Fsync(fd) })},
		{name: "SEEK_END", weight: 3, do: func(s *side, c *call) result { return outcome(unix.Seek(s.files[c.slot].fd, 0, unix.SEEK_END)) }},
		{name: "copy around the holes", weight: 6, draw: asRoot, do: sparseCopy},
		{name: "load from a mapping", weight: 8, draw: drawMapped, do: func(s *side, c *call) result {
			return mapped(s, c, func(b []byte) result { return outcome(digest(b), nil) })
		}},
		{name: "store to a mapping", weight: 12, draw: drawMapped, do: func(s *side, c *call) result {
			return mapped(s, c, func(b []byte) result {
				c.fill(b)
				return status(unix.Msync(s.files[c.slot].mapping, unix.MS_SYNC))
			})
		}},
	}
	for _, k := range kinds {
		k.onFile = true
	}
	return kinds
}

// asRoot is for calls that open their file again.
func asRoot(_ *generator, c *call) { c.user = 0 }

func drawMapped(g *generator, c *call) {
	asRoot(g, c)
	g.span(c)
}

// fill writes bytes that depend on the call, and none that is zero.
func (c *call) fill(b []byte) {
	for i := range b {
		b[i] = byte(1 + (c.off+c.size+i)%251)
	}
}

// transfer reads or writes the call's range, which it aligns for O_DIRECT.
func transfer(s *side, c *call, do func(fd int, b []byte, off int64) result) result {
	fd, off, size := s.files[c.slot].fd, c.off, c.size
	if flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0); flags&unix.O_DIRECT != 0 {
		off, size = off&^4095, (size+4095)&^4095
	}
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return status(err)
	}
	defer unix.Munmap(b)
	return do(fd, b, int64(off))
}

// sparseCopy reads only what SEEK_DATA and SEEK_HOLE show as data. File systems may differ in the
// zeros that they count as data, but not in the copy.
func sparseCopy(s *side, c *call) result {
	f := s.files[c.slot]
	var b []byte
	err := withFile(f.procPath(), func(reader int) error {
		size, err := unix.Seek(reader, 0, unix.SEEK_END)
		b = make([]byte, max(0, size))
		for from, to := int64(0), int64(0); err == nil; {
			if from, err = unix.Seek(f.fd, to, unix.SEEK_DATA); err == unix.ENXIO {
				return nil
			} else if err != nil {
				break
			}
			if to, err = unix.Seek(f.fd, from, unix.SEEK_HOLE); err == nil {
				_, err = unix.Pread(reader, b[min(from, size):min(to, size)], from)
			}
		}
		return err
	})
	return outcome(digest(b), err)
}

// mapped uses the call's range in a shared mapping, which stays until the file is closed. It opens
// and reads the file first: only that makes a mapping show another mount's writes.
func mapped(s *side, c *call, use func(b []byte) result) (r result) {
	f := s.files[c.slot]
	var size int64
	err := withFile(f.procPath(), func(fd int) (err error) {
		if _, err = unix.Pread(fd, make([]byte, 1), 0); err == nil {
			size, err = unix.Seek(fd, 0, unix.SEEK_END)
		}
		return err
	})
	if err == nil && f.mapping == nil {
		f.mapping, err = unix.Mmap(f.fd, 0, maxSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	end := min(int(size), maxSize)
	if err != nil || end == 0 {
		return status(err)
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			r = status(unix.EFAULT) // SIGBUS
		}
	}()
	return use(f.mapping[c.off%end : min(end, c.off%end+c.size)])
}

// largeDirNames is more than the two pages of names that a mount keeps of an open directory.
const largeDirNames = 8500

func largeDirName(root string, i int) string { return fmt.Sprintf("%s/large/%05d", root, i) }

// makeLargeDirs makes the directory that all sequences share, on ext4 and in the cluster.
func makeLargeDirs(t *testing.T, local string, c *client.Client) {
	must(t, cmp.Or(unix.Mkdir(local+"/large", 0o755), c.Mkdir(t.Context(), "/large", 0o755)))
	for first := 0; first < largeDirNames; first += dfs.BatchMax {
		var b client.Batch
		for i := first; i < min(largeDirNames, first+dfs.BatchMax); i++ {
			b.WriteFile(largeDirName("", i), nil, 0o644)
			must(t, unix.Mknod(largeDirName(local, i), unix.S_IFREG|0o644, 0))
		}
		must(t, c.Commit(t.Context(), &b))
	}
}

// listLargeDir reads a part of the large directory, renames some names through either mount, seeks
// back, and reads on. The order of names differs between file systems, so it returns how many of
// the untouched names have come how often. Then it undoes the renames.
func listLargeDir(s *side, c *call) result {
	rng, seen := rand.New(rand.NewPCG(uint64(c.off), 0)), []dirent(nil)
	stop, back, moved := rng.IntN(largeDirNames+2000), 1.5*rng.Float64(), rng.Perm(largeDirNames)[:5]
	changer := filepath.Dir(s.roots[rng.IntN(2)])
	away := func(i int) string { return largeDirName(changer, (i+3000)%largeDirNames) + "+" }
	err := withFile(filepath.Dir(s.roots[c.mount])+"/large", func(fd int) error {
		read := func(until int) error {
			for b := make([]byte, c.size); len(seen) < until; {
				n, err := unix.Getdents(fd, b)
				if n <= 0 {
					return err
				}
				seen = append(seen, new(posix).parse(b[:n])...)
			}
			return nil
		}
		err := read(1 + stop)
		for _, i := range moved {
			err = cmp.Or(err, unix.Rename(largeDirName(changer, i), away(i)))
			defer unix.Rename(away(i), largeDirName(changer, i))
		}
		if err == nil && back < 1 {
			seen = seen[:1+int(back*float64(len(seen)))]
			_, err = unix.Seek(fd, seen[len(seen)-1].off, unix.SEEK_SET)
		}
		return cmp.Or(err, read(2*largeDirNames))
	})
	times, counts := map[string]int{}, map[int]int{}
	for _, e := range seen {
		times[e.name]++
	}
	for i := range largeDirNames {
		if !slices.Contains(moved, i) {
			counts[times[path.Base(largeDirName("", i))]]++
		}
	}
	return outcome(counts, err)
}
