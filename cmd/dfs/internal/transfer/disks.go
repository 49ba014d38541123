package transfer

import (
	"errors"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/shell"
	"dfs/fusefs"
	"dfs/internal/vfs"
)

// localDisks are the file systems of this machine to which one command writes.
type localDisks struct {
	sh     *shell.Shell
	strict bool // the user has asked for the attributes, so a disk without modes is a failure
	warned sync.Once

	mu       sync.Mutex
	byDevice map[uint64]*localDisk // guarded by mu
	modeless map[uint64]bool       // guarded by mu: the results of lacksModes, by device
}

func newLocalDisks(sh *shell.Shell, strict bool) *localDisks {
	return &localDisks{sh: sh, strict: strict, byDevice: map[uint64]*localDisk{}, modeless: map[uint64]bool{}}
}

// entry returns the entry that a path from the command line names.
func (ds *localDisks) entry(path string) localEntry {
	return localEntry{disks: ds, name: path, shown: path}
}

func deviceOf(info fs.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Dev }

// enter returns the file system of a directory. A copy must call it before it writes there, because
// a descriptor that is opened later misses the write errors that another program has received.
func (ds *localDisks) enter(dir *localDir) (*localDisk, error) {
	info, err := dir.file.Stat()
	if err != nil {
		return nil, err
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if disk := ds.byDevice[deviceOf(info)]; disk != nil {
		return disk, nil
	}
	disk := &localDisk{}
	ds.byDevice[deviceOf(info)] = disk
	if f, err := dir.within(".").open(os.O_RDONLY|unix.O_DIRECTORY, 0); err == nil { // otherwise each file is synced
		_, err := fusefs.ClusterOf(descriptorPath(f))
		if disk.isCluster = err == nil; disk.isCluster || vfs.TrustsSyncfs(f) {
			disk.dir = f
		} else {
			f.Close() //nolint:errcheck // nothing was written through it
		}
	}
	return disk, nil
}

func (ds *localDisks) close() {
	for _, disk := range ds.byDevice {
		disk.dir.Close() //nolint:errcheck // nothing was written through it, and it may be nil
	}
}

// errModeIgnored means that chmod has succeeded without an effect.
var errModeIgnored = errors.New("the file system does not keep permissions")

// setMode gives an entry a mode by calling chmod, and checks the result.
func (e localEntry) setMode(mode fs.FileMode, chmod func(fs.FileMode) error) error {
	return e.excuse(e.tryMode(mode, chmod))
}

func (e localEntry) tryMode(mode fs.FileMode, chmod func(fs.FileMode) error) error {
	if err := chmod(mode); err != nil {
		return err
	}
	// The mode may have locked this user out.
	if now, err := e.lstat(); err == nil && now.Mode().Perm() != mode.Perm() && now.Mode()&fs.ModeSymlink == 0 {
		return errModeIgnored
	}
	return nil
}

// excuse turns the failure to set a mode or a time into one warning for the whole command, if the
// entry is on a file system such as exFAT, where all files have the same owner and mode.
func (e localEntry) excuse(err error) error {
	if err == nil || e.disks.strict || !errors.Is(err, errModeIgnored) && !(isRefusal(err) && e.lacksModes()) {
		return err
	}
	e.disks.warned.Do(func() {
		e.disks.sh.Notify("%s: warning: the destination does not keep permissions, and perhaps not times; whoever can read its files can read the copy", e.disks.sh.As)
	})
	return nil
}

func isRefusal(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}

// lacksModes reports whether the entry's file system refuses a mode even for a new file. That tells
// it from one on which the entry belongs to another user.
func (e localEntry) lacksModes() bool {
	info, err := e.lstat()
	if err != nil {
		return false
	}
	ds := e.disks
	ds.mu.Lock()
	defer ds.mu.Unlock()
	lacks, known := ds.modeless[deviceOf(info)]
	if known {
		return lacks
	}
	probe := e.tempSibling("")
	f, err := probe.open(os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return false
	}
	err = probe.tryMode(0o400, f.Chmod)
	lacks = isRefusal(err) || errors.Is(err, errModeIgnored)
	ds.modeless[deviceOf(info)] = lacks
	_, _ = f.Close(), probe.remove() // it is empty, and named like any incomplete copy
	return lacks
}
