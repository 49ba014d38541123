package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/vfs"
)

// dataDirs opens the directories for one start of a chunkserver.
type dataDirs struct {
	open    func(dir string) (store.Disk, io.Closer, error)
	restart func()        // gives this start up; if it is nil, openAll waits for every directory
	started chan struct{} // closed once the server's Start has returned
	log     hclog.Logger
	opened  []io.Closer
}

// An opening is a call of dataDirs.open. Its results are set once done is closed.
type opening struct {
	done   chan struct{}
	disk   store.Disk
	closer io.Closer
	err    error
}

// openAll opens the directories in parallel. In place of one that hangs, it returns a disk that the
// server sets aside. The caller must call Close, also after an error.
func (d *dataDirs) openAll(dirs []string) (disks []store.Disk, err error) {
	late := make(chan struct{})
	defer time.AfterFunc(store.AsideAfter, func() { close(late) }).Stop()
	all := make([]*opening, len(dirs))
	for i, dir := range dirs {
		o := &opening{done: make(chan struct{})}
		all[i] = o
		open := func() {
			defer close(o.done)
			o.disk, o.closer, o.err = d.open(dir)
		}
		if d.restart != nil && len(dirs) > 1 {
			go open()
		} else {
			open() // the server cannot do without it
		}
	}
	for i, o := range all {
		select {
		case <-o.done:
		case <-late:
		}
		switch {
		case !isClosed(o.done):
			disks = append(disks, d.standIn(dirs[i], o))
		case o.err != nil:
			err = cmp.Or(err, o.err)
		default:
			disks, d.opened = append(disks, o.disk), append(d.opened, o.closer)
		}
	}
	return disks, err
}

// standIn returns a disk that stays silent during the start, and then until its directory opens.
func (d *dataDirs) standIn(dir string, o *opening) store.Disk {
	d.log.Warn("data directory does not answer", "disk", dir)
	returned := make(chan struct{})
	go func() {
		if <-o.done; o.err == nil {
			_ = o.closer.Close() // nothing was written, and the next start opens it again
		}
		if !isClosed(d.started) { // the server may have no other disk to start with
			d.restart()
			<-d.started
		} else if o.err != nil { // a restart would fail, and take the other disks along
			d.log.Error("disk is unusable", "disk", dir, "error", o.err)
			return
		}
		close(returned)
	}()
	return store.Disk{Name: dir, FS: silentFS{until: returned}}
}

// Close releases the directories.
func (d *dataDirs) Close() (err error) {
	for _, c := range d.opened {
		err = errors.Join(err, c.Close())
	}
	return err
}

// silentFS has only the method by which a starting server probes a disk.
type silentFS struct {
	vfs.FS
	until <-chan struct{}
}

func (s silentFS) OpenFile(string, int, fs.FileMode) (vfs.File, error) {
	<-s.until
	return nil, fs.ErrClosed
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// openDataDir opens a directory for so many concurrent calls, and creates it if it is missing.
func openDataDir(dir string, calls int) (none store.Disk, _ io.Closer, _ error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return none, nil, fmt.Errorf("data directory: %w", err)
	}
	d, err := vfs.OS(dir)
	if errors.Is(err, fs.ErrPermission) { // typical of a bare mount point that root created with a strict umask
		return none, nil, fmt.Errorf("the chunkserver's user cannot read %s, so its disk is probably not mounted. Mount the disk and start the chunkserver again. "+
			"If it is mounted, chown the directory to that user", dir)
	}
	if err != nil {
		return none, nil, fmt.Errorf("data directory: %w", err)
	}
	d.LimitCalls(calls)
	return store.Disk{Name: dir, FS: d, Device: vfs.Device(dir), Unmounted: !cli.IsFileSystemRoot(dir)}, d, nil
}
