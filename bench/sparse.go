package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// These rows measure sparse files.

// writeSparse creates the file "image" with n extents of piece bytes, one every step bytes.
func writeSparse(dir string, n, piece int, step int64) error {
	f, err := os.Create(filepath.Join(dir, "image"))
	if err != nil {
		return err
	}
	data := randomBytes(piece, 10)
	for i := 0; i < n && err == nil; i++ {
		_, err = f.WriteAt(data, int64(i)*step)
	}
	return errors.Join(err, f.Truncate(int64(n)*step), f.Sync(), f.Close())
}

// onImage returns a workload that runs a script on a 10 GiB file with 10 MiB of data.
func onImage(text string) work {
	return func(ctx context.Context, _ *env, dir string) (float64, error) {
		if err := writeSparse(dir, 10, dfs.MiB, dfs.GiB); err != nil {
			return 0, err
		}
		return script(ctx, dir, text)
	}
}

// walkExtents reads a file of 10,000 extents as cp does: two seeks and one read for each. Seconds.
func walkExtents(_ context.Context, _ *env, dir string) (_ float64, err error) {
	const extents, piece = 10_000, 4 * dfs.KiB
	if err := writeSparse(dir, extents, piece, 64*dfs.KiB); err != nil {
		return 0, err
	}
	began := time.Now()
	f, err := os.Open(filepath.Join(dir, "image"))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var buf [piece]byte
	var data, hole int64
	for range extents {
		if data, err = f.Seek(hole, unix.SEEK_DATA); err == nil {
			hole, err = f.Seek(data, unix.SEEK_HOLE)
		}
		if err == nil {
			_, err = f.ReadAt(buf[:], data)
		}
		if err != nil || hole-data != piece {
			return 0, errors.Join(err, fmt.Errorf("data from %d to %d", data, hole))
		}
	}
	return time.Since(began).Seconds(), nil
}
