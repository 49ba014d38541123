package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// dataDirs owns the directories that one chunkserver has opened.
type dataDirs struct {
	mu     sync.Mutex
	opened []io.Closer // guarded by mu
	closed bool        // guarded by mu
}

// disks returns disks that the server opens when it starts, each for so many concurrent calls.
func (d *dataDirs) disks(dirs []string, calls int) (disks []store.Disk) {
	for _, dir := range dirs {
		disks = append(disks, store.Disk{Name: dir, Open: func() (store.Disk, error) {
			fsys, err := openDataDir(dir)
			if err != nil {
				return store.Disk{}, err
			}
			fsys.LimitCalls(calls)
			d.keep(fsys)
			return store.Disk{Name: dir, FS: fsys, Device: vfs.Device(dir), Unmounted: !cli.IsFileSystemRoot(dir)}, nil
		}})
	}
	return disks
}

// keep takes over a directory. One that has hung can arrive after Close.
func (d *dataDirs) keep(dir io.Closer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		_ = dir.Close() // nothing uses it
	} else {
		d.opened = append(d.opened, dir)
	}
}

// Close releases the directories.
func (d *dataDirs) Close() (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, dir := range d.opened {
		err = errors.Join(err, dir.Close())
	}
	d.opened, d.closed = nil, true
	return err
}

// openDataDir opens a directory, and creates it if it is missing.
func openDataDir(dir string) (*vfs.Disk, error) {
	d, err := vfs.OS(dir)
	if errors.Is(err, fs.ErrPermission) { // typical of a bare mount point that root created with a strict umask
		return nil, fmt.Errorf("the chunkserver's user cannot read %s, so its disk is probably not mounted. Mount the disk and start the chunkserver again. "+
			"If it is mounted, chown the directory to that user", dir)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(dir, 0o755); err == nil {
			d, err = vfs.OS(dir)
		}
	}
	switch {
	case vfs.IsBroken(err):
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "cannot open disk %s (%v): check the disk, or remove it from the configuration", dir, err)
	case err != nil:
		return nil, fmt.Errorf("data directory: %w", err)
	}
	return d, nil
}

// secondRestartAfter is how long a chunkserver runs between its first and second restart for disks.
const secondRestartAfter = 15 * time.Minute

// restartForDisks calls serve until ctx ends or serve fails. If disks that hung at the start have
// returned, it ends serve and calls it again. A dying disk can hang at every start, which takes
// the other disks away for a while, so each further restart waits four times as long.
func restartForDisks(ctx context.Context, log hclog.Logger, serve func(ctx context.Context, disksReturned func()) error) (err error) {
	for hold := time.Duration(0); err == nil && ctx.Err() == nil; hold = max(secondRestartAfter, 4*hold) {
		run, stop := context.WithCancel(ctx)
		due := time.Now().Add(hold)
		announce := sync.OnceFunc(func() {
			log.Info("disks that were set aside answer again; the chunkserver will restart to use them", "in", max(0, time.Until(due)).Round(time.Second).String())
		})
		err = serve(run, func() {
			if announce(); !time.Now().Before(due) {
				stop()
			}
		})
		stop()
	}
	return err
}
