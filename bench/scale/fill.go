package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/master/datadir"
	"dfs/master/kv"
	"dfs/master/raftlog"
)

// maxCheckpointFiles is the largest state that gets a checkpoint, which is larger than the state
// itself. No other master can join without one, because it would replay a log that lacks the files.
const maxCheckpointFiles = 50_000_000

// fill adds the files of a shape to the stopped master of a new cluster, without the log. It
// returns the version of their chunks.
func fill(ctx context.Context, path string, s shape) (version uint64, err error) {
	dir, err := datadir.Open(path, 0)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	db, err := kv.Open(dir.StatePath(), kv.Options{})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	r := records{layout: s.layout, madeAt: time.Now(), deleted: s.deleted}
	loadedAt := db.Applied()
	index := loadedAt + dfs.Index(r.deletedDirs())
	r.version = uint64(index)
	if r.seed, err = readAll(db); err != nil {
		return 0, err
	}
	if s.unindexed {
		delete(r.seed, keyIndex)
	}
	load := func(r records, checkpoint io.Writer) error {
		stream, w := io.Pipe()
		encoded := make(chan error)
		go func() {
			_, err := kv.EncodeStream(io.MultiWriter(w, checkpoint), dir.Identity.Cluster, loadedAt, r.each)
			w.CloseWithError(err)
			encoded <- err
		}()
		err := db.InstallStream(ctx, stream)
		stream.CloseWithError(err)
		return errors.Join(err, <-encoded)
	}
	install := func(checkpoint io.Writer) error {
		if s.deleted == 0 {
			return load(r, checkpoint)
		}
		before := r
		before.stale = true
		if err := load(before, io.Discard); err != nil {
			return err
		}
		if err := deleteTree(ctx, db, r); err != nil {
			return err
		}
		_, err := kv.EncodeStream(checkpoint, dir.Identity.Cluster, index, r.each)
		return err
	}
	if s.files > maxCheckpointFiles {
		return r.version, install(io.Discard)
	}
	return r.version, replaceLog(ctx, dir, index, install)
}

// deleteTree deletes the names and inodes of the deleted files, one directory at each index.
func deleteTree(ctx context.Context, db *kv.DB, r records) (err error) {
	var w recordWriter
	for dir := 0; err == nil && dir < r.deletedDirs(); dir++ {
		txn := db.Begin(db.Applied() + 1)
		r.eachDeleted(dir, func(inode uint64, name string) {
			err = cmp.Or(err, txn.Delete(append(w.key("d/", r.deletedDirInode(dir)), name...)), txn.Delete(w.key("i/", inode)))
		})
		err = cmp.Or(err, txn.Commit(), db.Flush(), ctx.Err())
	}
	return err
}

// replaceLog replaces a master's log by one that begins with a checkpoint, as a restore does.
func replaceLog(ctx context.Context, dir *datadir.Dir, index dfs.Index, checkpoint func(io.Writer) error) error {
	if err := os.RemoveAll(filepath.Join(dir.Path(), datadir.LogDir)); err != nil {
		return err
	}
	disk, err := vfs.OS(dir.Path())
	if err != nil {
		return err
	}
	err = raftlog.Begin(ctx, disk, datadir.LogDir, fmt.Sprintf("%016x", dir.Identity.Node), index, checkpoint)
	return errors.Join(err, disk.Close())
}

// readAll returns all records of a small state.
func readAll(db *kv.DB) (map[string][]byte, error) {
	all := map[string][]byte{}
	return all, iterate(db, "", func(key, value []byte) { all[string(key)] = slices.Clone(value) })
}

// iterate calls fn with each record whose key has the prefix.
func iterate(db *kv.DB, prefix string, fn func(key, value []byte)) error {
	view, err := db.Read()
	if err != nil {
		return err
	}
	defer view.Close()
	return view.Iterate([]byte(prefix), nil, func(key, value []byte) bool {
		fn(key, value)
		return true
	})
}

// withState calls fn with the state of a stopped master.
func withState(dir string, fn func(*kv.DB) error) error {
	db, err := kv.Open(filepath.Join(dir, datadir.StateDir), kv.Options{})
	if err != nil {
		return err
	}
	return errors.Join(fn(db), db.Close())
}

// stateBytes returns the disk space that the state of a stopped master takes.
func stateBytes(dir string) (bytes float64, err error) {
	err = filepath.Walk(filepath.Join(dir, datadir.StateDir), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512
		}
		return err
	})
	return bytes, err
}
