package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/dfserr"
)

// InstallSnapshot atomically replaces the state of an open DB with a snapshot stream. Only the
// writer's goroutine may call it, between batches. Views opened earlier keep the old state, which
// is removed when they are closed. Errors wrap ErrCorrupt or ErrFormat for a bad stream, and
// ErrWrongCluster for another cluster's; the old state is then untouched.
func (db *DB) InstallSnapshot(ctx context.Context, r io.Reader) error {
	if err := db.Flush(); err != nil {
		return err
	}
	db.installMu.Lock()
	defer db.installMu.Unlock()
	_, name, err := buildGeneration(ctx, db.dir, db.opts, r)
	if err != nil {
		return err
	}
	gen, rec, synced, _, err := openGeneration(filepath.Join(db.dir, name), db.opts, false)
	if err != nil {
		return db.fail(err)
	}
	if err := writeCurrent(db.dir, name); err != nil {
		return db.fail(errors.Join(err, gen.bdb.Close()))
	}
	db.batchMu.Lock()
	defer db.batchMu.Unlock()
	db.w.stop()
	db.mu.Lock()
	old := db.gen
	db.mu.Unlock()
	db.adopt(gen, rec, synced)
	db.retire(old)
	return nil
}

// buildGeneration makes a new generation out of a snapshot stream: verified, durable, closed, and
// not yet current.
func buildGeneration(ctx context.Context, dir string, opts Options, r io.Reader) (info SnapshotInfo, name string, err error) {
	if name, err = nextGeneration(dir); err != nil {
		return info, "", err
	}
	path := filepath.Join(dir, name)
	if err := os.Mkdir(path, 0o700); err != nil {
		return info, "", fmt.Errorf("restore metadata: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}()
	bdb, err := openBadger(path, opts)
	if err != nil {
		return info, "", dfserr.Errorf(dfserr.ErrDiskFailed, "restore metadata: %v", err)
	}
	info, rec, err := fillGeneration(ctx, bdb, opts, r)
	if err != nil {
		return info, "", errors.Join(err, bdb.Close())
	}
	if err := closeGeneration(newGeneration(path, bdb), rec); err != nil {
		return info, "", err
	}
	if err := syncPath(dir); err != nil {
		return info, "", err
	}
	// Reopen the generation and verify what the disk returns, because that is what will be served.
	gen, rec, _, _, err := openGeneration(path, opts, false)
	if err != nil {
		return info, "", err
	}
	err = verifyGeneration(ctx, gen, rec, &throttle{})
	if err = errors.Join(err, closeGeneration(gen, rec)); err != nil {
		return info, "", err
	}
	return info, name, nil
}

// fillGeneration writes the pairs of a stream, all as of the stream's index.
func fillGeneration(ctx context.Context, bdb *badger.DB, opts Options, r io.Reader) (SnapshotInfo, appliedRecord, error) {
	var batch *badger.WriteBatch
	defer func() {
		if batch != nil {
			batch.Cancel()
		}
	}()
	begin := func(info SnapshotInfo) error {
		if opts.Cluster != 0 && info.Cluster != 0 && info.Cluster != opts.Cluster {
			return dfserr.Errorf(dfserr.ErrWrongCluster, "snapshot belongs to cluster %s, but this is cluster %s",
				info.Cluster, opts.Cluster)
		}
		if info.Index == 0 {
			return dfserr.Errorf(dfserr.ErrCorrupt, "snapshot with keys as of index 0")
		}
		batch = bdb.NewWriteBatchAt(uint64(info.Index))
		return nil
	}
	info, err := ReadSnapshot(ctx, r, func(info SnapshotInfo, key, value []byte) error {
		if batch == nil {
			if err := begin(info); err != nil {
				return err
			}
		}
		k := bytes.Clone(key)
		if err := batch.SetEntry(badger.NewEntry(k, seal(k, value))); err != nil {
			return dfserr.Errorf(dfserr.ErrDiskFailed, "restore metadata: %v", err)
		}
		return nil
	})
	if err != nil {
		return info, appliedRecord{}, err
	}
	rec := appliedRecord{index: info.Index, floor: info.Index, keys: info.Keys, hash: info.Hash}
	if info.Index == 0 {
		return info, appliedRecord{}, nil
	}
	if batch == nil {
		if err := begin(info); err != nil {
			return info, rec, err
		}
	}
	err = batch.SetEntry(badger.NewEntry(appliedKey, seal(appliedKey, rec.encode())))
	if err == nil {
		err = batch.Flush()
	}
	if err != nil {
		return info, rec, dfserr.Errorf(dfserr.ErrDiskFailed, "restore metadata: %v", err)
	}
	return info, rec, nil
}

// verifyGeneration compares a generation with its applied record by a full scan.
func verifyGeneration(ctx context.Context, gen *generation, rec appliedRecord, p *throttle) error {
	txn := gen.bdb.NewTransactionAt(newest, false)
	defer txn.Discard()
	sum, keys, err := sumPairs(ctx, txn, p)
	if err != nil {
		return err
	}
	if sum != rec.hash || keys != rec.keys {
		return dfserr.Errorf(dfserr.ErrCorrupt, "new metadata generation has %d keys with hash %s, expected %d with %s",
			keys, sum, rec.keys, rec.hash)
	}
	return nil
}

// sumPairs computes the hash and the number of keys of the state that txn sees.
func sumPairs(ctx context.Context, txn *badger.Txn, p *throttle) (sum Hash, keys uint64, err error) {
	var (
		h      pairHasher
		ctxErr error
	)
	_, err = iterate(txn, span{}, nil, func(k, v []byte) bool {
		sum = sum.plus(h.sum(k, v))
		keys++
		ctxErr = p.step(ctx)
		return ctxErr == nil
	})
	return sum, keys, errors.Join(err, ctxErr)
}
