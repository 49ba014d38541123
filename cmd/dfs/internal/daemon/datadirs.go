package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// dataDirs opens and owns the directories of one chunkserver.
type dataDirs struct {
	calls   int      // how many may run on each disk at once
	without []string // the disks that count as failed

	mu     sync.Mutex
	opened []io.Closer // guarded by mu
	closed bool        // guarded by mu
}

// open is the server's Config.OpenDisk.
func (d *dataDirs) open(dir string) (store.Disk, error) {
	if slices.Contains(d.without, dir) {
		return store.Disk{}, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s has hung, and a start with it has failed: check the disk, and restart the chunkserver", dir)
	}
	fsys, err := openDataDir(dir)
	if err != nil {
		return store.Disk{}, err
	}
	fsys.LimitCalls(d.calls)
	d.keep(fsys)
	return store.Disk{Name: dir, FS: fsys, Device: vfs.Device(dir), Unmounted: !cli.IsFileSystemRoot(dir)}, nil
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

// A serveFunc runs one chunkserver without some of its disks, until ctx ends or the server fails.
// returned is its Config.DisksReturned.
type serveFunc func(ctx context.Context, without []string, returned func(disks []string)) (started bool, err error)

// restartForDisks calls serve until ctx ends or the server fails. If disks that hung at the start
// have returned, it ends the server and starts another. A dying disk can hang at every start, which
// takes the other disks away for a while, so each further restart waits four times as long.
func restartForDisks(ctx context.Context, log hclog.Logger, serve serveFunc) error {
	var returned, without []string
	for hold := time.Duration(0); ; hold = max(secondRestartAfter, 4*hold) {
		run, stop := context.WithCancel(ctx)
		tried, due := returned, time.Now().Add(hold)
		returned = nil
		announce := sync.OnceFunc(func() {
			log.Info("disks that were set aside answer again; the chunkserver will restart to use them", "in", max(0, time.Until(due)).Round(time.Second).String())
		})
		started, err := serve(run, without, func(disks []string) {
			if announce(); !time.Now().Before(due) {
				returned = disks
				stop()
			}
		})
		stop()
		switch {
		case ctx.Err() != nil:
			return err
		case !started && tried != nil: // for example, such a disk belongs to another server
			log.Error("cannot start with the disks that have returned; starting without them", "disks", tried, "error", err)
			without = append(without, tried...)
		case returned == nil:
			return err
		}
	}
}
