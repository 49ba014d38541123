package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// SyncDisks makes all logs durable that earlier processes have left in the page cache. It may take
// long, but waits neither for other users of the store nor for a disk that is set aside. It fails
// only if a disk fails or is set aside, or if ctx ends.
func (s *Store) SyncDisks(ctx context.Context) error {
	return s.onAllDisks(func(d *disk) error {
		err := d.syncAll()
		if errors.Is(err, errors.ErrUnsupported) {
			d.logger.Info("syncing each file of the disk separately", "disk", d.Name, "reason", err)
			return d.syncEachLog(ctx)
		}
		return err
	})
}

// onAllDisks calls f for all disks at once, and waits for those that are not set aside.
func (s *Store) onAllDisks(f func(d *disk) error) error {
	results := make([]chan error, len(s.disks))
	for i, d := range s.disks {
		results[i] = make(chan error, 1)
		s.detach(func() { results[i] <- f(d) })
	}
	var errs []error
	for i, d := range s.disks {
		errs = append(errs, d.unlessAside(results[i]))
	}
	return errors.Join(errs...)
}

// syncAll syncs the disk in one call, unless it has failed. It may return ErrUnsupported.
func (d *disk) syncAll() error {
	if d.failed() != nil {
		return nil
	}
	cost := d.progress.beginSync(dfs.GiB) // the amount is unknown
	err := d.FS.SyncAll()
	d.progress.endSync(cost)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		err = d.markFailed("sync all", err)
	}
	return err
}

// dirSyncers is how many directories syncEachLog handles at a time. The kernel merges concurrent
// flushes of a disk's cache, which even a log without unsynced data costs.
const dirSyncers = 16

// syncEachLog syncs every log that has its own file, and the directories. Packs need no sync,
// because they are durable before they get their names.
func (d *disk) syncEachLog(ctx context.Context) error {
	var wg sync.WaitGroup
	var errs [dirSyncers]error
	for first := range dirSyncers {
		wg.Go(func() {
			for i := first; i < 256 && errs[first] == nil; i += dirSyncers {
				errs[first] = d.syncLogsIn(ctx, fmt.Sprintf("%s/%02x", chunksDir, i))
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs[:]...)
}

func (d *disk) syncLogsIn(ctx context.Context, dir string) error {
	var entries []fs.DirEntry
	err := untilNotBusy(ctx, func() (err error) {
		entries, err = d.FS.ReadDir(dir)
		return d.classify("list "+dir, err)
	})
	if err != nil {
		return err
	}
	for _, e := range entries {
		id, err := dfs.ParseChunkID(e.Name())
		if err != nil || !e.Type().IsRegular() {
			continue
		}
		if err := untilNotBusy(ctx, func() error { return d.syncLogFile(id) }); err != nil {
			return err
		}
	}
	return d.syncDir(dir)
}

// untilNotBusy repeats a call while descriptors or memory are short, until ctx ends.
func untilNotBusy(ctx context.Context, call func() error) error {
	for ctx.Err() == nil {
		if err := call(); !errors.Is(err, dfserr.ErrBusy) {
			return err
		}
		_ = async.Sleep(ctx, recently) // the loop sees the end of ctx
	}
	return ctx.Err()
}

// syncLogFile syncs a replica's own file, if it has one, without recovering the log. It does not
// sync the directory.
func (d *disk) syncLogFile(id dfs.ChunkID) error {
	f, err := d.FS.OpenFile(chunkFile(id), os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return d.classify("open "+chunkFile(id), err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return d.markFailed("sync "+chunkFile(id), err)
	}
	return nil
}
