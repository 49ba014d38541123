package kv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// InstallStream atomically replaces the state of an open DB with a state stream, or with the
// result of StageStream. Only the writer's goroutine may call it, between batches. Views opened
// earlier keep the old state, which is removed when they are closed. After an error of
// StageStream the old state is untouched.
func (db *DB) InstallStream(ctx context.Context, r io.Reader) error {
	if err := db.Flush(); err != nil {
		return err
	}
	s, isStaged := r.(*staged)
	if !isStaged {
		var err error
		if s, err = db.stage(ctx, r); err != nil {
			return err
		}
	}
	gen := s.gen
	if gen == nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "the snapshot of index %d is no longer staged", s.rec.index)
	}
	s.gen = nil
	db.installMu.Lock()
	defer db.installMu.Unlock()
	if err := writeCurrent(db.dir, gen.name); err != nil {
		return db.fail(errors.Join(err, gen.close()))
	}
	db.batchMu.Lock()
	defer db.batchMu.Unlock()
	db.w.stop()
	db.mu.Lock()
	old := db.gen
	db.mu.Unlock()
	db.adopt(gen, s.rec, s.rec)
	db.retire(old)
	return nil
}

// StageStream loads a state stream beside the current state, which stays in use, and returns
// the stream's index. The result takes the place of the stream in a call to InstallStream. It
// must be closed before the DB is, which removes it unless it was installed. A restart removes it
// too. Errors wrap ErrCorrupt or ErrFormat for a bad stream, ErrWrongCluster for another cluster's,
// or ErrNoSpace, and leave nothing behind.
func (db *DB) StageStream(ctx context.Context, r io.Reader) (dfs.Index, io.ReadCloser, error) {
	s, err := db.stage(ctx, r)
	if err != nil {
		return 0, nil, err
	}
	return s.rec.index, s, nil
}

func (db *DB) stage(ctx context.Context, r io.Reader) (*staged, error) {
	db.installMu.Lock() // a renewal also allocates a generation name
	path, err := makeGenerationDir(db.dir)
	db.installMu.Unlock()
	if err != nil {
		return nil, err
	}
	gen, rec, err := loadStream(ctx, path, db.opts, r)
	if err != nil {
		return nil, fmt.Errorf("load a snapshot of the metadata: %w", err)
	}
	return &staged{gen: gen, rec: rec}, nil
}

// staged is a generation that is loaded, verified and durable, but not yet current.
type staged struct {
	gen *generation // nil once it is installed or removed
	rec appliedRecord
}

// Read fails. The method exists because Raft passes a Raft snapshot to the state machine as a
// reader.
func (s *staged) Read([]byte) (int, error) {
	return 0, dfserr.Errorf(dfserr.ErrInvalid, "a staged snapshot can only be installed")
}

// Close removes the generation, unless it was installed.
func (s *staged) Close() error {
	gen := s.gen
	if gen == nil {
		return nil
	}
	s.gen = nil
	return errors.Join(gen.close(), os.RemoveAll(gen.path))
}

// loadStream is loadGeneration with the pairs of a stream, all as of the stream's index.
func loadStream(ctx context.Context, path string, opts Options, r io.Reader) (*generation, appliedRecord, error) {
	return loadGeneration(path, opts, func(l *loader) error {
		begin := func(info StreamInfo) error {
			if opts.Cluster != 0 && info.Cluster != 0 && info.Cluster != opts.Cluster {
				return dfserr.Errorf(dfserr.ErrWrongCluster, "snapshot belongs to cluster %s, but this is cluster %s",
					info.Cluster, opts.Cluster)
			}
			if info.Index == 0 {
				return dfserr.Errorf(dfserr.ErrCorrupt, "snapshot with keys as of index 0")
			}
			return l.begin(appliedRecord{index: info.Index, floor: info.Index, keys: info.Keys, hash: info.Hash})
		}
		info, err := ReadStream(ctx, r, func(info StreamInfo, key, value []byte) error {
			if l.rec.index == 0 {
				if err := begin(info); err != nil {
					return err
				}
			}
			return l.add(key, value)
		})
		if err == nil && l.rec.index != info.Index { // a state without keys
			err = begin(info)
		}
		return err
	})
}
