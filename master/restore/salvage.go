package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"dfs/internal/agekey"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/master/backup"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/kv"
	"dfs/master/raftlog"
	"dfs/master/settings"
)

// salvageState returns the latest state that can be recovered from a directory, which may be empty.
// opts configures the copy in scratch, and done releases it.
func salvageState(ctx context.Context, disk *vfs.Disk, scratch string, opts kv.Options) (db *kv.DB, done func() error, lacks, err error) {
	tmp, err := os.MkdirTemp(scratch, "salvage-")
	if err != nil {
		return nil, nil, nil, fmt.Errorf("a copy of the state: %w", err)
	}
	if db, err = kv.Open(tmp, opts); err != nil {
		return nil, nil, nil, errors.Join(err, os.RemoveAll(tmp))
	}
	done = func() error { return errors.Join(db.Close(), os.RemoveAll(tmp)) }
	f := fsm.New(db, fsm.Config{})
	stateErr := copyState(ctx, filepath.Join(disk.Dir(), datadir.StateDir), f)
	if stateErr != nil && !errors.Is(stateErr, dfserr.ErrNoSpace) {
		stateErr = fmt.Errorf("the state cannot be used: %w", stateErr)
		_, in, err := raftlog.Checkpoint(ctx, disk, datadir.LogDir)
		if err == nil {
			err = f.Restore(in)
		}
		if err != nil {
			stateErr = errors.Join(stateErr, err)
		}
	}
	if errors.Is(stateErr, dfserr.ErrNoSpace) { // no sign of damage, so no reason to accept an older state
		return nil, nil, nil, errors.Join(fmt.Errorf("copy the state to %s: %w", scratch, stateErr), done())
	}
	from := db.Applied()
	logErr := raftlog.Replay(ctx, disk, datadir.LogDir, from, f)
	if err := errors.Join(ctx.Err(), f.Err()); err != nil {
		return nil, nil, nil, errors.Join(err, done())
	}
	if logErr != nil {
		lacks = errors.Join(stateErr, fmt.Errorf("the log after index %d cannot be used: %w", db.Applied(), logErr))
	} else if db.Applied() == from { // nothing proves that the log ends here
		lacks = stateErr
	}
	return db, done, lacks, nil
}

// copyState loads the materialised state in a directory into a state machine, if its hash is
// correct.
func copyState(ctx context.Context, dir string, to *fsm.FSM) error {
	if entries, err := os.ReadDir(dir); err != nil || len(entries) == 0 { // opening it would create a new one
		return dfserr.Errorf(dfserr.ErrNotExist, "the state in %s", dir)
	}
	db, err := kv.Open(dir, kv.Options{})
	if err != nil {
		return err
	}
	if err = db.VerifyHash(ctx); err == nil {
		r, w := io.Pipe()
		var wg sync.WaitGroup
		wg.Go(func() { w.CloseWithError(db.WriteStream(ctx, db.Applied(), w)) })
		err = to.Restore(r)
		wg.Wait()
	}
	_ = db.Close() // the disk may be full or failing, which does not make the copy wrong
	return err
}

// salvagedHeader returns the header for a backup of a salvaged state.
func salvagedHeader(db *kv.DB, software string) (backup.Header, error) {
	h := backup.Header{Software: software, Index: db.Applied()}
	v, err := fsm.New(db, fsm.Config{}).View()
	if err != nil {
		return h, err
	}
	defer v.Close()
	if h.Cluster, err = v.Cluster(); err != nil {
		return h, err
	}
	if h.Cluster == 0 {
		return h, dfserr.Errorf(dfserr.ErrCorrupt, "the state at index %d has no cluster", v.Index())
	}
	h.Time, err = v.LastChange()
	return h, err
}

// Recipients chooses the keys of a salvaged backup. The zero value follows the cluster's setting.
type Recipients struct {
	Override agekey.Recipients // replaces the setting
	Default  agekey.Recipients // applies if the salvaged state has no such setting
}

func (r Recipients) choose(db *kv.DB) (agekey.Recipients, error) {
	v, err := fsm.New(db, fsm.Config{}).View()
	if err != nil {
		return "", err
	}
	defer v.Close()
	records, err := v.Settings()
	return cmp.Or(r.Override, settings.Records(records).BackupRecipients(), r.Default), err
}

// Salvage implements master.Salvage, whose comment describes it.
func Salvage(ctx context.Context, dir, scratch, software string, keys Recipients, w io.Writer) (lacks, err error) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "master data directory %s", dir)
	}
	disk, err := vfs.OS(dir)
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	lock, err := disk.Lock(datadir.LockFile)
	if errors.Is(err, vfs.ErrLocked) {
		return nil, dfserr.Errorf(dfserr.ErrInUse, "master data directory %s is in use by a running master: use 'dfs admin backup' instead",
			dir)
	}
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	db, done, lacks, err := salvageState(ctx, disk, scratch, kv.Options{})
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, done()) }()
	h, err := salvagedHeader(db, software)
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: nothing in it can be used; restore the latest backup: %w",
			dir, errors.Join(err, lacks))
	}
	to, err := keys.choose(db)
	if err != nil {
		return nil, fmt.Errorf("master data directory %s: %w", dir, err)
	}
	return lacks, backup.WriteFor(to, w, h, func(w io.Writer) error { return db.WriteStream(ctx, h.Index, w) })
}
