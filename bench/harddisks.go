package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// With -hard-disks, each chunkserver of the comparison has a simulated hard disk (diskmodel.go).

// hardDiskRows returns the rows of that comparison. Higher values are better in all of them.
func hardDiskRows() []row {
	return []row{
		peerRow("stream: write until sync, 8 streams", "MiB/s", writeToDisks),
		peerRow("stream: read, cold", "MiB/s", readFromDisks(1)),
		peerRow("stream: read, cold, 8 streams", "MiB/s", readFromDisks(8)),
		peerRow("aged: scan after random overwrites", "MiB/s", scanOverwritten),
		peerRow("small: read shuffled files of 100 KB", "/s", readShuffled),
	}
}

// addHardDisk mounts a simulated disk on dir, until e.stop.
func (e *env) addHardDisk(ctx context.Context, dir string) error {
	d, err := mountHardDisk(ctx, filepath.Join(e.dir, fmt.Sprint("disk", len(e.disks))), dir, e.wide)
	e.disks = append(e.disks, d)
	return err
}

// moveToHardDisks restarts each chunkserver of a new cluster on a simulated disk. The disks cannot
// come first, because `dfs local up` needs an empty directory.
func (e *env) moveToHardDisks(ctx context.Context) error {
	for i := range e.servers {
		name := fmt.Sprint("chunkserver", i+1)
		if err := e.dfs(ctx, "local", "stop", name, "--dir", e.inCluster()); err != nil {
			return err
		}
		if err := e.addHardDisk(ctx, e.inCluster(name)); err != nil {
			return err
		}
		if err := e.dfs(ctx, "local", "start", name, "--dir", e.inCluster()); err != nil {
			return err
		}
	}
	return nil
}

func (e *env) stopDisks() {
	for _, d := range e.disks {
		if err := d.stop(); err != nil {
			fmt.Fprintln(os.Stderr, "bench: stopping a simulated disk:", err)
		}
	}
	e.disks = nil
}

func (e *env) syncDisks(ctx context.Context) error {
	return forAll(len(e.disks), func(i int) error {
		_, err := script(ctx, e.disks[i].dir, "sync -f .")
		return err
	})
}

// coldRate replaces the mount, evicts the disks' files from the page cache, and returns amount
// divided by the seconds that read takes.
func (e *env) coldRate(ctx context.Context, dir string, amount int64, read func() error) (float64, error) {
	err := errors.Join(e.remount(ctx, dir), e.syncDisks(ctx))
	for _, d := range e.disks {
		err = errors.Join(err, evictTree(d.dir))
	}
	if err != nil {
		return 0, err
	}
	began := time.Now()
	err = read()
	return float64(amount) / time.Since(began).Seconds(), err
}

func evictTree(dir string) error {
	return filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(name)
		if errors.Is(err, fs.ErrNotExist) { // a chunkserver has deleted it
			return nil
		} else if err != nil {
			return err
		}
		return errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
}

func writeToDisks(ctx context.Context, e *env, dir string) (float64, error) {
	return e.coldRate(ctx, dir, e.streamBytes/dfs.MiB, func() error {
		return errors.Join(e.eachStream(dir, 8, writeLocal), e.syncDisks(ctx))
	})
}

func readFromDisks(streams int) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if err := e.eachStream(dir, streams, writeLocal); err != nil {
			return 0, err
		}
		return e.coldRate(ctx, dir, e.streamBytes/dfs.MiB, func() error { return e.eachStream(dir, streams, readFileWhole) })
	}
}

// scanOverwritten reads a chunk whose pages were overwritten as a database does.
func scanOverwritten(ctx context.Context, e *env, dir string) (float64, error) {
	const size, page, overwrites = 64 * dfs.MiB, 8 * dfs.KiB, 4000
	name := filepath.Join(dir, "table")
	if err := writeLocal(name, size); err != nil {
		return 0, err
	}
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return 0, err
	}
	data, rng := randomBytes(page, 2), rand.New(rand.NewPCG(1, 2))
	for i := 0; i < overwrites && err == nil; i++ {
		_, err = f.WriteAt(data, rng.Int64N(size/page)*page)
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return 0, err
	}
	return e.coldRate(ctx, dir, size/dfs.MiB, func() error { return readFileWhole(name, size) })
}

// readShuffled reads small files in random order, as an epoch of training does.
func readShuffled(ctx context.Context, e *env, dir string) (float64, error) {
	const files, size, threads = 400, 100_000, 32
	data, rng := randomBytes(size, 3), rand.New(rand.NewPCG(1, 2))
	each := func(do func(name string) error) error {
		order := rng.Perm(files)
		return forAll(threads, func(thread int) (err error) {
			for i := thread; i < files && err == nil; i += threads {
				err = do(filepath.Join(dir, fmt.Sprint(order[i])))
			}
			return err
		})
	}
	if err := each(func(name string) error { return os.WriteFile(name, data, 0o644) }); err != nil {
		return 0, err
	}
	return e.coldRate(ctx, dir, files, func() error {
		return each(func(name string) error { return readFileWhole(name, size) })
	})
}
