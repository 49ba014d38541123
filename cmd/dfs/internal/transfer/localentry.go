package transfer

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/internal/vfs"
)

// localEntry is a local destination of a copy. One from the command line is an ordinary path. Below
// that, it is a name in an open directory, so that no symbolic link can redirect the copy, even if
// names change concurrently. (An os.Root follows links that stay inside it, and cannot open a
// directory that is writable but not readable.)
type localEntry struct {
	disks *localDisks
	dir   *localDir // nil: name is a path
	name  string
	shown string
}

// localDir is a directory that is held open while a copy fills it.
type localDir struct {
	file  *os.File // with O_PATH
	shown string
	users atomic.Int64
	end   func() error // runs when the directory is complete; may be nil
	disks *localDisks
	disk  *localDisk

	defaultACL func() permission.ACL // reads it once

	naming sync.Mutex      // held while a name is checked and then given
	listed map[string]bool // guarded by naming: see checkSpelling
}

// within returns the entry for a name in the directory.
func (d *localDir) within(name string) localEntry {
	return localEntry{disks: d.disks, dir: d, name: name, shown: filepath.Join(d.shown, name)}
}

// use takes a reference to the directory. It closes after one call of done for each use, plus one
// for the initial reference.
func (d *localDir) use() {
	if d != nil {
		d.users.Add(1)
	}
}

func (d *localDir) done() (err error) {
	if d == nil || d.users.Add(-1) >= 0 {
		return nil
	}
	if d.end != nil {
		err = d.end()
	}
	if d.file != nil { // a planned directory has none
		err = cmp.Or(err, d.within(".").syncUnlessFlushed())
	}
	d.file.Close() //nolint:errcheck // nothing was written through it
	return err
}

// chmod changes the mode of the directory itself.
func (d *localDir) chmod(mode fs.FileMode) error {
	return unix.Fchmodat(int(d.file.Fd()), ".", cli.ModeBits(mode), 0)
}

// at returns the directory descriptor for the *at system calls.
func (e localEntry) at() int {
	if e.dir == nil {
		return unix.AT_FDCWD
	}
	return int(e.dir.file.Fd())
}

func (e localEntry) open(flags int, perm fs.FileMode) (*os.File, error) {
	var fd int
	err := vfs.RetryInterrupted(func() (err error) {
		fd, err = unix.Openat(e.at(), e.name, flags|unix.O_CLOEXEC, uint32(perm.Perm()))
		return err
	})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), e.shown), nil
}

// stat describes the entry. It follows a symbolic link only for a path from the command line.
func (e localEntry) stat() (fs.FileInfo, error) {
	if e.dir == nil {
		return os.Stat(e.name)
	}
	return e.lstat()
}

func (e localEntry) lstat() (fs.FileInfo, error) {
	f, err := e.open(unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// openDir opens an existing directory.
func (e localEntry) openDir() (*localDir, error) {
	flags := unix.O_PATH | unix.O_DIRECTORY
	if e.dir != nil {
		flags |= unix.O_NOFOLLOW
	}
	f, err := e.open(flags, 0)
	if err != nil {
		if info, statErr := e.stat(); statErr == nil && !info.IsDir() {
			err = dfserr.ErrNotDir
		}
		return nil, err
	}
	dir := &localDir{file: f, shown: e.shown, disks: e.disks}
	dir.defaultACL = sync.OnceValue(func() permission.ACL { return localACL(descriptorPath(f), permission.DefaultACLName) })
	if dir.disk, err = e.disks.enter(dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return dir, nil
}

// makeDir creates a directory or opens the existing one. A symbolic link in its place, below the
// path from the command line, is removed if replace is set and is an error otherwise.
func (e localEntry) makeDir(perm fs.FileMode, replace bool) (*localDir, error) {
	mkdir := func() error { return unix.Mkdirat(e.at(), e.name, uint32(perm.Perm())) }
	err := vfs.RetryInterrupted(mkdir)
	if errors.Is(err, fs.ErrExist) {
		info, statErr := e.stat()
		switch statErr = cmp.Or(statErr, e.checkSpelling()); {
		case statErr != nil:
			return nil, statErr
		case info.Mode()&fs.ModeSymlink == 0:
		case !replace:
			return nil, linkInTheWay(e.shown)
		default:
			if err := e.remove(); err != nil {
				return nil, err
			}
			if err := vfs.RetryInterrupted(mkdir); err != nil {
				return nil, err
			}
		}
		err = nil
	}
	if err != nil {
		return nil, err
	}
	return e.openDir()
}

// mayReplace returns an error if a file or link must not replace an existing entry of the given
// mode. A device is never replaced: a user who has one there means the device, not its name.
func (e localEntry) mayReplace(there fs.FileMode, replace bool) error {
	switch err := e.checkSpelling(); {
	case err != nil:
		return err
	case there.IsDir():
		return cli.Failure(e.shown, dfserr.ErrIsDir)
	case there&fs.ModeSymlink == 0 && !there.IsRegular():
		return cli.Failuref(e.shown, "is a %s; to write to it, specify it as the destination itself", cli.TypeText(there))
	case there&fs.ModeSymlink != 0 && !replace:
		return linkInTheWay(e.shown)
	case !replace:
		return cli.Failure(e.shown, fs.ErrExist)
	}
	return nil
}

// remove unlinks an entry that is not a directory.
func (e localEntry) remove() error {
	return vfs.RetryInterrupted(func() error { return unix.Unlinkat(e.at(), e.name, 0) })
}

func (e localEntry) symlink(target string) error {
	return vfs.RetryInterrupted(func() error { return unix.Symlinkat(target, e.at(), e.name) })
}

// readlink returns the target of a symbolic link.
func (e localEntry) readlink() (string, error) { return os.Readlink(e.pinnedPath()) }

// pinnedPath returns a path that leads to the entry through its open directory, for the system
// calls that take no directory descriptor.
func (e localEntry) pinnedPath() string {
	if e.dir == nil {
		return e.name
	}
	return descriptorPath(e.dir.file) + "/" + e.name
}

func descriptorPath(f *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(f.Fd())) }

// chmod changes the mode without following a symbolic link, which fchmodat(2) can do only since
// Linux 6.6.
func (e localEntry) chmod(mode fs.FileMode) error {
	f, err := e.open(unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || info.Mode()&fs.ModeSymlink != 0 {
		return err // a symbolic link has no mode
	}
	return os.Chmod(descriptorPath(f), mode)
}

// tempSibling returns an entry with a temporary name in the same directory.
func (e localEntry) tempSibling(tag string) localEntry {
	name := temporaryName(filepath.Base(e.name), tag)
	e.name, e.shown = filepath.Join(filepath.Dir(e.name), name), filepath.Join(filepath.Dir(e.shown), name)
	return e
}

// chown changes the owner without following a symbolic link.
func (e localEntry) chown(uid, gid int) error {
	return vfs.RetryInterrupted(func() error { return unix.Fchownat(e.at(), e.name, uid, gid, unix.AT_SYMLINK_NOFOLLOW) })
}

// setTimes sets the times without following a symbolic link.
func (e localEntry) setTimes(atime, mtime time.Time) error {
	times := make([]unix.Timespec, 2)
	for i, t := range []time.Time{atime, mtime} {
		var err error
		if times[i], err = unix.TimeToTimespec(t); err != nil {
			return err
		}
	}
	return vfs.RetryInterrupted(func() error { return unix.UtimesNanoAt(e.at(), e.name, times, unix.AT_SYMLINK_NOFOLLOW) })
}
