package transfer

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/vfs"
)

// A local file system may take two names for one, as exFAT does if they differ only in case. A copy
// therefore replaces or enters an entry only if its directory lists exactly that name.

// rename moves the temporary entry e to to. Without replace it fails if to exists.
func (e localEntry) rename(to localEntry, replace bool) error {
	move := func(flags uint) error {
		return vfs.RetryInterrupted(func() error { return unix.Renameat2(e.at(), e.name, to.at(), to.name, flags) })
	}
	err := move(unix.RENAME_NOREPLACE)
	if err == nil {
		return nil
	}
	if to.dir != nil { // without RENAME_NOREPLACE, two files of this copy could both find the name free
		to.dir.naming.Lock()
		defer to.dir.naming.Unlock()
	}
	if _, statErr := to.lstat(); statErr == nil || errors.Is(err, fs.ErrExist) {
		if err := to.checkSpellingLocked(); err != nil {
			return err
		}
		if !replace {
			return fs.ErrExist
		}
	}
	return move(0)
}

// checkSpelling returns an error if an existing entry is in truth one with another name. A path
// from the command line means whatever it leads to.
func (e localEntry) checkSpelling() error {
	if e.dir != nil {
		e.dir.naming.Lock()
		defer e.dir.naming.Unlock()
	}
	return e.checkSpellingLocked()
}

func (e localEntry) checkSpellingLocked() error {
	if e.dir == nil || e.dir.listed[e.name] {
		return nil
	}
	f, err := e.dir.within(".").open(os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrPermission) { // such a directory is on a file system with modes
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	e.dir.listed = make(map[string]bool, len(names))
	for _, name := range names {
		e.dir.listed[name] = true
	}
	if err != nil || e.dir.listed[e.name] {
		return err
	}
	// The kernel may remember this spelling of an entry that has just been removed.
	if err := unix.Statx(e.at(), e.name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	other := ""
	if i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, e.name) }); i >= 0 {
		other = " (" + cli.Printable(names[i]) + ")"
	}
	return cli.Failuref(e.shown, "was not stored, because the file system cannot tell this name from another one in its directory%s", other)
}
