package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// dataDirs opens and owns the directories of one chunkserver.
type dataDirs struct {
	calls      int      // how many may run on each disk at once
	without    []string // the disks that count as failed
	record     *volume.Record
	encryption config.EncryptionSettings
	log        hclog.Logger

	mu     sync.Mutex
	opened []io.Closer // guarded by mu
	late   []string    // guarded by mu: the result of lateDisks
	closed bool        // guarded by mu
}

// open is the server's Config.OpenDisk.
func (d *dataDirs) open(dir string) (store.Disk, error) {
	if slices.Contains(d.without, dir) {
		return store.Disk{}, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s has returned, but a start with it has failed: check the disk, and restart the chunkserver", dir)
	}
	if err := checkPresent(d.record, dir); err != nil {
		go d.awaitMount(dir) // Close does not wait for it, because the disk may hang once it is there.
		return store.Disk{}, store.Faultf(dfs.DiskMissing, "%v", err)
	}
	fsys, err := openDataDir(dir)
	if err != nil {
		return store.Disk{}, err
	}
	fsys.LimitCalls(d.calls)
	d.keep(fsys)
	if d.record.Has(dir) && !hasIdentity(dir) {
		switch err := store.CheckWritable(store.Disk{Name: dir, FS: fsys}); { // The store reports other errors itself.
		case errors.Is(err, dfserr.ErrNotEmpty):
			go d.awaitMount(dir)
			return store.Disk{}, store.Faultf(dfs.DiskMissing, "%s has other files than its disk had: mount the right disk there, or an empty one", dir)
		case err == nil:
			d.log.Warn("a directory that has held replicas is empty, and counts as a new disk; unless you have replaced it, check which disk is mounted there", "dir", dir)
		}
	}
	if err := closeToOthers(dir); err != nil {
		d.log.Warn("other users of this machine may be able to read the replicas; restrict the directory to this user", "dir", dir, "error", err)
	}
	remember(d.record, dir, d.log)
	disk := store.Disk{
		Name: dir, FS: fsys, Device: vfs.Device(dir), Unmounted: !cli.IsFileSystemRoot(dir), Volume: volume.Inspect(dir, d.encryption.EncryptedDirs),
	}
	if e := disk.Volume.Encryption; d.encryption.RequireEncryption == "on" && !e.Encrypted() {
		disk.Refusal = store.Faultf(dfs.DiskUnencrypted, "%s", unencryptedText(dir, e))
	}
	return disk, nil
}

// mountInterval is how often a chunkserver looks for a missing disk.
const mountInterval = 2 * time.Second

// awaitMount adds a missing disk to the late ones once it is there with its data. An empty
// replacement waits for a restart, because its administrator may still be preparing it.
func (d *dataDirs) awaitMount(dir string) {
	tick := time.NewTicker(mountInterval)
	defer tick.Stop()
	for ended := false; !ended; {
		<-tick.C
		back := checkPresent(d.record, dir) == nil && hasIdentity(dir)
		d.mu.Lock()
		if ended = back || d.closed; back {
			d.late = append(d.late, dir)
		}
		d.mu.Unlock()
	}
}

// lateDisks is the server's Config.LateDisks.
func (d *dataDirs) lateDisks() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.late)
}

// announceTo returns the server's Config.DisksReturned, which is nil if returned is.
func (d *dataDirs) announceTo(returned returnFunc) func([]string) {
	if returned == nil {
		return nil
	}
	return func(disks []string) { returned(disks, len(d.lateDisks()) > 0) }
}

// closeToOthers removes the permissions of other users from the replicas and the access record,
// which release 0.8.0 has left readable. The directory itself keeps its mode, because it can belong
// to root, or also hold another user's files, such as a master's backups.
func closeToOthers(dir string) (failed error) {
	if !hasIdentity(dir) {
		return nil
	}
	for _, name := range []string{"chunks", "packs", "access"} {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		if err == nil && info.Mode()&0o077 != 0 {
			err = os.Chmod(path, info.Mode()&^0o077)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

func hasIdentity(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "identity"))
	return err == nil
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
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(dir, 0o755); err == nil {
			d, err = vfs.OS(dir)
		}
	}
	switch {
	case errors.Is(err, fs.ErrPermission): // typical of a bare mount point that root has created
		return nil, store.Faultf(dfs.DiskInaccessible, "the chunkserver's user cannot read or create %s, so its disk is probably not mounted. "+
			"Mount the disk and start the chunkserver again. If it is mounted, chown the directory to that user, and name it in dirs without symbolic links", dir)
	case vfs.IsReadOnly(err):
		return nil, store.Faultf(dfs.DiskInaccessible, "cannot create %s (%v): mount its disk, or create it and chown it to the chunkserver's user; %s", dir, err, vfs.ReadOnlyHint)
	case errors.Is(err, fs.ErrExist): // from MkdirAll
		return nil, store.Faultf(dfs.DiskMissing, "%s is a symbolic link that leads nowhere: mount its disk, and restart the chunkserver", dir)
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
type serveFunc func(ctx context.Context, without []string, returned returnFunc) (started bool, err error)

// A returnFunc takes the disks that have returned. mounted says that one of them was only missing.
type returnFunc func(disks []string, mounted bool)

// restartForDisks calls serve until ctx ends or the server fails. If disks that hung or were
// missing at the start have returned, it ends the server and starts another. A dying disk can hang
// at every start, which takes the other disks away for a while, so each further restart for it
// waits four times as long.
func restartForDisks(ctx context.Context, log hclog.Logger, serve serveFunc) error {
	var returned, without []string
	for hold := time.Duration(0); ; {
		run, stop := context.WithCancel(ctx)
		tried, due := returned, time.Now().Add(hold)
		returned = nil
		nextHold := hold
		announce := sync.OnceFunc(func() {
			log.Info("disks that were set aside answer again; the chunkserver will restart to use them", "in", max(0, time.Until(due)).Round(time.Second).String())
		})
		started, err := serve(run, without, func(disks []string, mounted bool) {
			if !mounted {
				if announce(); time.Now().Before(due) {
					return
				}
				nextHold = max(secondRestartAfter, 4*hold)
			}
			returned = disks
			stop()
		})
		stop()
		hold = nextHold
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
