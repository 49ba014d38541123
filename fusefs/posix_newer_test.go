package fusefs_test

import (
	"fmt"
	"strings"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// extents lists a file's data as cp(1) does.
func (p *posix) extents(fd int) string {
	p.Helper()
	var list []string
	for off := int64(0); ; {
		data, err := unix.Seek(fd, off, unix.SEEK_DATA)
		if err != nil {
			p.errno(err, unix.ENXIO)
			return strings.Join(list, " ")
		}
		off, err = unix.Seek(fd, data, unix.SEEK_HOLE)
		p.must(err)
		list = append(list, fmt.Sprintf("%d-%d", data, off))
	}
}

func (p *posix) writeAt(fd int, text string, off int64) {
	p.Helper()
	_, err := unix.Pwrite(fd, []byte(text), off)
	p.must(err)
}

func (p *posix) rename2(from, to string, flags uint) error {
	return unix.Renameat2(unix.AT_FDCWD, p.p(from), unix.AT_FDCWD, p.p(to), flags)
}

func (p *posix) statx(name string) unix.Statx_t {
	p.Helper()
	var x unix.Statx_t
	p.must(unix.Statx(unix.AT_FDCWD, p.p(name), unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_FORCE_SYNC, unix.STATX_ALL, &x))
	return x
}

func holeCases() []posixCase {
	return []posixCase{
		{"seek/a file without holes", func(p *posix) {
			for i, n := range []int{0, 3, 4096, 100_000} {
				p.file(fmt.Sprint(i), strings.Repeat("x", n))
				fd := p.open(fmt.Sprint(i), unix.O_RDONLY, 0)
				p.equal(p.extents(fd), map[bool]string{true: fmt.Sprint("0-", n)}[n > 0])
				for _, off := range []int{-1, n, n + 1} {
					for _, whence := range []int{unix.SEEK_DATA, unix.SEEK_HOLE} {
						_, err := unix.Seek(fd, int64(off), whence)
						p.errno(err, unix.ENXIO)
					}
				}
			}
		}},
		{"seek/follows writes, punches and truncations", func(p *posix) {
			fd := p.open("f", unix.O_CREAT|unix.O_WRONLY, 0o644)
			reader := p.open("f", unix.O_RDONLY, 0)
			p.must(unix.Ftruncate(fd, 10<<30))
			p.equal(p.extents(reader), "")
			p.writeAt(fd, "small", 0)
			p.equal(p.extents(reader), "0-4096")
			p.writeAt(fd, "across chunks", 1<<30-5)
			p.writeAt(fd, strings.Repeat("x", 3*4096), 1<<20)
			p.equal(p.extents(reader), "0-4096 1048576-1060864 1073737728-1073745920")
			p.must(unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1<<20+4096, 4096))
			p.equal(p.extents(reader), "0-4096 1048576-1052672 1056768-1060864 1073737728-1073745920")
			p.must(unix.Ftruncate(fd, 1<<20+10))
			p.equal(p.extents(reader), "0-4096 1048576-1048586")
			for whence, want := range map[int][2]int64{unix.SEEK_DATA: {7, 1 << 20}, unix.SEEK_HOLE: {4096, 5000}} {
				for i, off := range []int64{7, 5000} {
					got, err := unix.Seek(reader, off, whence)
					p.must(err)
					p.equal(got, want[i])
				}
			}
		}},
		{"seek/finds what was stored through a mapping", func(p *posix) {
			fd := p.open("f", unix.O_CREAT|unix.O_RDWR, 0o644)
			p.must(unix.Ftruncate(fd, 4<<20))
			m, err := unix.Mmap(fd, 0, 4<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			p.must(err)
			defer unix.Munmap(m)
			p.must(unix.Madvise(m, unix.MADV_RANDOM))
			p.must(p.close(fd))
			reader := p.open("f", unix.O_RDONLY, 0)
			p.equal(p.extents(reader), "")
			copy(m[2_000_000:], "hello")
			p.equal(p.extents(reader), "1998848-2002944")
		}},
	}
}

func newerCases() []posixCase {
	return []posixCase{
		{"renameat2/NOREPLACE", func(p *posix) {
			p.file("a", "a")
			p.file("b", "b")
			p.errno(p.rename2("a", "b", unix.RENAME_NOREPLACE), unix.EEXIST)
			p.must(p.rename2("a", "c", unix.RENAME_NOREPLACE))
			p.gone("a")
			p.content("b", "b")
			p.content("c", "a")
		}},
		{"renameat2/EXCHANGE", func(p *posix) {
			p.mkdir("one", 0o755)
			p.mkdir("two", 0o755)
			p.mkdir("one/d", 0o755)
			p.file("one/d/in", "in")
			p.file("two/f", "f")
			p.must(p.rename2("one/d", "two/f", unix.RENAME_EXCHANGE))
			p.content("one/d", "f")
			p.content("two/f/in", "in")
			p.equal([2]uint64{uint64(p.lstat("one").Nlink), uint64(p.lstat("two").Nlink)}, [2]uint64{2, 3})
			p.equal(p.lstat("two/f/..").Ino, p.lstat("two").Ino)
			p.errno(p.rename2("two", "two/f/in", unix.RENAME_EXCHANGE), unix.EINVAL)
			p.errno(p.rename2("two/f/in", "two", unix.RENAME_EXCHANGE), unix.EINVAL)
			p.errno(p.rename2("one", "none", unix.RENAME_EXCHANGE), unix.ENOENT)
			p.as(alice, team, nil, func() { p.errno(p.rename2("one/d", "two/f", unix.RENAME_EXCHANGE), unix.EACCES) })
			if p.mount {
				p.errno(p.rename2("one", "three", unix.RENAME_WHITEOUT), unix.EINVAL)
			}
		}},
		{"statx/the birth time stays", func(p *posix) {
			suite.Need(p, "Linux 6.6")
			p.file("f", "x")
			born := p.statx("f")
			p.equal(born.Mask&unix.STATX_BTIME, uint32(unix.STATX_BTIME))
			tick()
			p.file("f", strings.Repeat("y", 5000))
			p.must(p.rename2("f", "g", 0))
			now := p.statx("g")
			if now.Btime != born.Btime || now.Btime == now.Ctime || now.Btime.Sec < now.Ctime.Sec-600 {
				p.Fatalf("born %v; then born %v, changed %v", born.Btime, now.Btime, now.Ctime)
			}
		}},
		{"statx/agrees with stat", func(p *posix) {
			p.file("f", "content")
			p.must(unix.Chown(p.p("f"), alice, team))
			p.must(unix.UtimesNano(p.p("f"), []unix.Timespec{{Sec: 1, Nsec: 2}, {Sec: 3, Nsec: 4}}))
			p.mkdir("d", 0o1750)
			p.must(unix.Mknod(p.p("c"), unix.S_IFCHR|0o600, int(unix.Mkdev(300, 70000))))
			for _, name := range []string{"f", "d", "c"} {
				st := p.lstat(name)
				x := p.statx(name)
				p.equal(fmt.Sprint(x.Ino, x.Mode, x.Nlink, x.Uid, x.Gid, x.Size, x.Blocks, x.Blksize, unix.Mkdev(x.Rdev_major, x.Rdev_minor)),
					fmt.Sprint(st.Ino, st.Mode, st.Nlink, st.Uid, st.Gid, st.Size, st.Blocks, st.Blksize, st.Rdev))
				p.equal(fmt.Sprint(x.Atime.Sec, x.Atime.Nsec, x.Mtime.Sec, x.Mtime.Nsec, x.Ctime.Sec, x.Ctime.Nsec),
					fmt.Sprint(st.Atim.Sec, st.Atim.Nsec, st.Mtim.Sec, st.Mtim.Nsec, st.Ctim.Sec, st.Ctim.Nsec))
			}
		}},
		{"ioctl/a file is no terminal", func(p *posix) {
			_, err := unix.IoctlGetTermios(p.open("f", unix.O_CREAT|unix.O_RDWR, 0o644), unix.TCGETS)
			p.errno(err, unix.ENOTTY)
		}},
		{"mmap/of a file opened with O_DIRECT", func(p *posix) {
			fd := p.open("f", unix.O_CREAT|unix.O_RDWR|unix.O_DIRECT, 0o644)
			p.must(unix.Ftruncate(fd, 8192))
			m, err := unix.Mmap(fd, 0, 8192, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			p.must(err)
			defer unix.Munmap(m)
			page, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
			p.must(err)
			defer unix.Munmap(page)
			copy(m, "stored")
			_, err = unix.Pread(fd, page, 0)
			p.must(err)
			p.equal(string(page[:6]), "stored")
			p.equal(m[4096], byte(0))
			_, err = unix.Pwrite(fd, page, 4096)
			p.must(err)
			p.equal(string(m[4096:4102]), "stored")
		}},
	}
}

// linkOpen gives an open file a name.
func (p *posix) linkOpen(fd int, name string) error {
	return unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", fd), unix.AT_FDCWD, p.p(name), unix.AT_SYMLINK_FOLLOW)
}

func unnamedCases() []posixCase {
	return []posixCase{
		{"O_TMPFILE/has no name until linkat", func(p *posix) {
			for i, content := range []string{"small", strings.Repeat("large", 10_000)} {
				before := p.lstat(".")
				fd := p.open(".", unix.O_TMPFILE|unix.O_RDWR, 0o640)
				p.writeAt(fd, content, 0)
				var st unix.Stat_t
				p.must(unix.Fstat(fd, &st))
				p.equal(fmt.Sprint(st.Nlink, st.Size, st.Mode&0o7777, p.lstat(".").Mtim), fmt.Sprint(0, len(content), 0o640, before.Mtim))
				p.errno(p.linkOpen(fd, "."), unix.EEXIST)
				p.must(p.linkOpen(fd, fmt.Sprint(i)))
				p.equal(p.lstat(fmt.Sprint(i)).Nlink, lstatNlink(1))
				p.must(p.close(fd))
				p.content(fmt.Sprint(i), content)
			}
		}},
		{"O_TMPFILE/errors", func(p *posix) {
			p.errno(p.linkOpen(p.open(".", unix.O_TMPFILE|unix.O_EXCL|unix.O_RDWR, 0o600), "f"), unix.ENOENT)
			fd := p.open(".", unix.O_TMPFILE|unix.O_RDWR, 0o600)
			p.must(p.linkOpen(fd, "f"))
			p.must(unix.Unlink(p.p("f")))
			p.errno(p.linkOpen(fd, "f"), unix.ENOENT)
			p.mkdir("d", 0o755)
			p.as(alice, team, nil, func() {
				_, err := unix.Open(p.p("d"), unix.O_TMPFILE|unix.O_RDWR, 0o600)
				p.errno(err, unix.EACCES)
			})
		}},
	}
}

// The flags of linux/fs.h that are kept.
const immutable, appendOnly, noDump, noAtime = 0x10, 0x20, 0x40, 0x80

// chattr sets those flags of a file, and returns the ones that it had.
func (p *posix) chattr(name string, flags int) (old int, err error) {
	const kept = immutable | appendOnly | noDump | noAtime
	fd, err := unix.Open(p.p(name), unix.O_RDONLY, 0)
	p.must(err)
	defer unix.Close(fd)
	all, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	p.must(err)
	return int(all) & kept, unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(all)&^kept|flags)
}

// protect sets flags until the case ends.
func (p *posix) protect(name string, flags int) {
	p.Helper()
	_, err := p.chattr(name, flags)
	p.must(err)
	p.Cleanup(func() {
		old, err := p.chattr(name, 0)
		p.must(err)
		p.equal(old, flags)
	})
}

func flagCases() []posixCase {
	// kept checks what both flags forbid.
	kept := func(p *posix) {
		p.file("other", "")
		_, opened := unix.Open(p.p("f"), unix.O_WRONLY, 0)
		_, cut := unix.Open(p.p("f"), unix.O_WRONLY|unix.O_APPEND|unix.O_TRUNC, 0)
		for i, err := range []error{
			opened, cut, unix.Truncate(p.p("f"), 0), unix.Unlink(p.p("f")), unix.Rename(p.p("f"), p.p("g")),
			unix.Rename(p.p("other"), p.p("f")), unix.Link(p.p("f"), p.p("g")),
			unix.Chmod(p.p("f"), 0), unix.Chown(p.p("f"), alice, -1), unix.Setxattr(p.p("f"), "user.x", nil, 0),
			unix.UtimesNano(p.p("f"), make([]unix.Timespec, 2)),
		} {
			if err != unix.EPERM {
				p.Errorf("call %d: %v", i, err)
			}
		}
	}
	return []posixCase{
		{"chattr/an immutable file", func(p *posix) {
			p.file("f", "abc")
			fd := p.open("f", unix.O_WRONLY, 0)
			p.protect("f", immutable)
			kept(p)
			_, err := unix.Write(fd, []byte("x"))
			p.errno(err, unix.EPERM)
			_, err = unix.Open(p.p("f"), unix.O_WRONLY|unix.O_APPEND, 0)
			p.errno(err, unix.EPERM)
			_, err = p.chattr("f", immutable|noDump)
			p.errno(err, unix.EPERM)
			p.content("f", "abc")
		}},
		{"chattr/an append-only file", func(p *posix) {
			p.file("f", "abc")
			p.protect("f", appendOnly)
			kept(p)
			fd := p.open("f", unix.O_RDWR|unix.O_APPEND|unix.O_CREAT, 0)
			p.writeAt(fd, "d", 0)
			p.errno(unix.Ftruncate(fd, 0), unix.EPERM)
			p.errno(unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 1), unix.EPERM)
			p.content("f", "abcd")
		}},
		{"chattr/directories", func(p *posix) {
			for _, dir := range []string{"i", "a"} {
				p.mkdir(dir, 0o755)
				p.file(dir+"/f", "")
			}
			p.protect("i", immutable)
			p.protect("a", appendOnly)
			p.errno(unix.Mkdir(p.p("i/d"), 0o755), unix.EPERM)
			p.mkdir("a/d", 0o755)
			for _, dir := range []string{"i", "a"} {
				p.errno(unix.Unlink(p.p(dir+"/f")), unix.EPERM)
				p.errno(unix.Rename(p.p(dir), p.p("x")), unix.EPERM)
				p.file(dir+"/f", "its files change")
			}
		}},
		{"chattr/by the owner, and inherited", func(p *posix) {
			p.must(unix.Chown(p.mkdir("d", 0o755), alice, team))
			p.as(alice, team, nil, func() {
				_, err := p.chattr("d", immutable)
				p.errno(err, unix.EPERM)
				_, err = p.chattr("d", noDump|noAtime)
				p.must(err)
			})
			p.must(unix.UtimesNano(p.file("d/f", "x"), make([]unix.Timespec, 2)))
			p.content("d/f", "x")
			p.equal(p.lstat("d/f").Atim, unix.Timespec{})
			old, err := p.chattr("d/f", 0)
			p.must(err)
			p.equal(old, noDump|noAtime)
		}},
	}
}
