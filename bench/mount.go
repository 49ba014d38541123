package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/internal/dfs"
)

// The mount's rows do the same work on the mount and on the local disk, in the same run.

// mountThreads is how many threads the rows with threads use.
const mountThreads = 8

// mountFiles is how many files the rows that count files make.
const mountFiles = 4096

// work runs a workload in an empty directory and returns the measured value.
type work func(ctx context.Context, e *env, dir string) (float64, error)

// mountRows returns the mount's rows. Where the target is an absolute value, the baseline is only
// for comparison.
func mountRows() []row {
	figure := func(name string, target float64, w work) row {
		return row{name: "mount: " + name, unit: "/s", target: target, absolute: true, run: onMount(w), base: onDisk(w)}
	}
	seconds := func(name string, target float64, absolute bool, w work) row {
		return row{name: "mount: " + name, unit: "s", target: target, absolute: absolute, lower: true, run: onMount(w), base: onDisk(w), rounds: 3}
	}
	reading := func(name string, target float64, floor func(loopCosts) float64, w work) row {
		return row{name: "mount: sequential read 1 GiB, " + name, unit: "MiB/s", target: target, run: onMount(w), base: onDisk(w), floor: floor}
	}
	return []row{
		{name: "mount: sequential write 1 GiB + fsync", unit: "MiB/s", target: 0.5, run: onMount(writeStreams(1)), base: baseThreeFiles, floor: mountWriteFloor},
		{name: "mount: sequential write 1 GiB + fsync, 4 streams", unit: "MiB/s", target: 0.5, run: onMount(writeStreams(4)), base: baseThreeFiles, floor: mountWriteFloor},
		reading("caches dropped", 0.6, mountReadFloor, readStreams(1, uncached)),
		reading("caches dropped, 4 streams", 0.6, mountReadFloor, readStreams(4, uncached)),
		reading("warm on the chunkservers", 0, mountReadFloor, readStreams(1, cachedOnServers)),
		reading("warm", 0.9, nil, readStreams(1, cachedEverywhere)),
		figure("random read 4 KiB, 8 threads, cold", 5000, randomReads),
		figure("random write 4 KiB, 8 threads, one fsync", 5000, randomWrites),
		{name: "mount: append 4 KiB + fsync", unit: "/s", target: 0.25, run: onMount(appendFsync), base: onDisk(appendFsync)},
		figure("create + close, 8 threads", 6500, creating(0)),
		figure("create five levels deep, 8 threads", 6500, below("a/b/c", creating(0))),
		figure("create + write 4 KiB + close, 8 threads", 2000, creating(4*dfs.KiB)),
		figure("open + read 4 KiB + close, cold, 8 threads", 4000, readingCold),
		figure("stat, cold, 8 threads", 12_000, statCold),
		figure("readdir, cold (entries)", 200_000, listingCold),
		figure("rename, 8 threads", 4000, renaming),
		figure("unlink, 8 threads", 6900, unlinking),
		seconds("cp of the Go tree", 30, true, copyTree),
		figure("stat at depth 30", 20_000, deepStat),
		seconds("ls -lR of Go's src/cmd", 1, true, after("cp -r $TREE/src/cmd .", "ls -lR >/dev/null")),
		seconds("git status in Go's src/cmd", 1, true,
			after("cp -r $TREE/src/cmd .; cd cmd; git init -q; git add -A; sleep 1; git status", "cd cmd; git status")),
		seconds("tar x of 20,000 small files", 30, true, untar),
		seconds("rm -r of 20,000 older files", 5, true, removeOlder),
		seconds("git add + commit + gc + clone of Go's src/cmd", 20, true, gitWork),
		seconds("cp of 10 GiB with 10 MiB in it", 5, false, onImage("cp image copy")),
		seconds("tar -S of 10 GiB with 10 MiB in it", 5, false, onImage("tar cSf copy.tar image")),
		seconds("seek and read 10,000 extents", 5, true, walkExtents),
		seconds("go build of dfs, empty cache", 1.2, false, goBuild),
	}
}

// onMount returns the measurement of w on the mount, and mounts the cluster on first use.
func onMount(w work) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		if err := e.ensureMount(ctx); err != nil {
			return 0, err
		}
		return in(ctx, e, e.mount, w)
	}
}

// ensureMount mounts the cluster, unless it is mounted.
func (e *env) ensureMount(ctx context.Context) error {
	if e.mount != "" {
		return nil
	}
	return e.mountWith(ctx, "")
}

// mountWith mounts the cluster with additional options.
func (e *env) mountWith(ctx context.Context, options string) error {
	dir := filepath.Join(e.dir, "mnt")
	err := e.mountAt(ctx, dir, options)
	if err == nil {
		e.mount = dir
	}
	return err
}

// mountAt mounts the cluster on dir. The mount reads through sockets.
func (e *env) mountAt(ctx context.Context, dir, options string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	all := strings.TrimSuffix("no_local_reads,"+options, ",")
	if err := e.dfs(ctx, "mount", "-d", "-o", all, strings.Join(e.cluster.Masters(), ","), dir); err != nil {
		const usageError = 2
		var exit *exec.ExitError
		if options != "" && errors.As(err, &exit) && exit.ExitCode() == usageError {
			return fmt.Errorf("%w: this version of dfs refuses the mount option %s", errSkipped, options)
		}
		return err
	}
	return nil
}

// onDisk returns the measurement of w on the local disk.
func onDisk(w work) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		cpu := e.cpuPerGiB
		defer func() { e.cpuPerGiB = cpu }() // the baseline's CPU time does not count for the row
		return in(ctx, e, e.dir, w)
	}
}

// in runs w in a new temporary directory below parent.
func in(ctx context.Context, e *env, parent string, w work) (_ float64, err error) {
	dir := filepath.Join(parent, e.fresh("work"))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return w(ctx, e, dir)
}

// unmount unmounts the cluster if it is mounted.
func (e *env) unmount() error {
	if e.mount == "" {
		return nil
	}
	if err := e.dfs(context.Background(), "umount", e.mount); err != nil {
		return err
	}
	e.mount = ""
	return nil
}

// remount replaces the mount of dir, if it has one, because a mount keeps its own caches.
func (e *env) remount(ctx context.Context, dir string) (err error) {
	switch {
	case !onFUSE(dir):
	case e.cluster == nil:
		err = e.respawnMount(ctx)
	default:
		if err = e.unmount(); err == nil {
			err = e.ensureMount(ctx)
		}
	}
	if err == nil {
		_, err = os.Stat(dir) // A mount may appear before it serves.
	}
	return err
}

// makeCold replaces the mount of dir, and empties the kernel's caches.
func (e *env) makeCold(ctx context.Context, dir string) error {
	return errors.Join(e.remount(ctx, dir), dropCaches())
}

// mountPIDs returns the worker and the guard that the mount reports in .dfs/config, if there is a
// mount. Release 0.4.0 reports no guard.
func (e *env) mountPIDs() (pids []int) {
	config, err := os.ReadFile(filepath.Join(e.mount, ".dfs", "config"))
	if e.mount == "" || err != nil {
		return nil
	}
	for line := range strings.Lines(string(config)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " = ")
		if pid, err := strconv.Atoi(value); err == nil && (name == "pid" || name == "guard_pid") {
			pids = append(pids, pid)
		}
	}
	return pids
}

// readFileWhole reads a file from begin to end, 1 MiB at a time.
func readFileWhole(name string, want int64) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{f}, make([]byte, min(want+1, dfs.MiB)))
	if err == nil && n != want {
		err = fmt.Errorf("read %d bytes of %d", n, want)
	}
	return err
}

// randomOnFile runs concurrent 4 KiB operations at random aligned offsets of a file of the stream's
// size, for e.window. It calls evict after it has written the file, and returns operations per
// second.
func randomOnFile(ctx context.Context, e *env, dir string, evict func() error, do func(*os.File, []byte, int64) (int, error)) (float64, error) {
	name := filepath.Join(dir, "stream")
	if err := writeLocal(name, e.streamBytes); err != nil {
		return 0, err
	}
	if err := evict(); err != nil {
		return 0, err
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	const block = 4 * dfs.KiB
	began := time.Now()
	var done atomic.Int64
	if _, err := e.callRate(ctx, mountThreads, func(_ context.Context, _, _ int) error {
		done.Add(1)
		_, err := do(f, make([]byte, block), rand.Int64N(e.streamBytes/block)*block)
		return err
	}); err != nil {
		return 0, err
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	return float64(done.Load()) / time.Since(began).Seconds(), nil
}

func randomReads(ctx context.Context, e *env, dir string) (float64, error) {
	return randomOnFile(ctx, e, dir, func() error { return e.makeCold(ctx, dir) }, (*os.File).ReadAt)
}

// randomWrites keeps the mount. A new one would be another client, which gets no write-back for the
// first three seconds, and the row would measure how much of its window falls into those.
func randomWrites(ctx context.Context, e *env, dir string) (float64, error) {
	return randomOnFile(ctx, e, dir, dropCaches, (*os.File).WriteAt)
}

func appendFsync(ctx context.Context, e *env, dir string) (float64, error) {
	f, err := os.OpenFile(filepath.Join(dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	record := randomBytes(4*dfs.KiB, 6)
	return e.callRate(ctx, 1, func(context.Context, int, int) error {
		if _, err := f.Write(record); err != nil {
			return err
		}
		return f.Sync()
	})
}

// creating measures how many files of n bytes are created per second. Each thread has its own
// directory.
func creating(n int) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if err := threadDirs(dir); err != nil {
			return 0, err
		}
		data := randomBytes(n, 7)
		return e.callRate(ctx, mountThreads, func(_ context.Context, thread, i int) error {
			f, err := os.OpenFile(threadFile(dir, thread, i), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
			if err != nil {
				return err
			}
			if n > 0 {
				_, err = f.Write(data)
			}
			return errors.Join(err, f.Close())
		})
	}
}

// below returns a workload that runs w in a new subdirectory.
func below(path string, w work) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		dir = filepath.Join(dir, path)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return 0, err
		}
		return w(ctx, e, dir)
	}
}

func threadDirs(dir string) error {
	for thread := range mountThreads {
		if err := os.Mkdir(filepath.Join(dir, strconv.Itoa(thread)), 0o755); err != nil {
			return err
		}
	}
	return nil
}

func threadFile(dir string, thread, i int) string {
	return filepath.Join(dir, strconv.Itoa(thread), fmt.Sprintf("file-%06d", i))
}

// eachFile creates mountFiles files of n bytes, drops the caches if cold is set, and has the
// threads call do for each file. It measures files per second.
func eachFile(n int, cold bool, do func(name string) error) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if err := threadDirs(dir); err != nil {
			return 0, err
		}
		data := randomBytes(n, 8)
		all := func(do func(name string) error) error {
			return forAll(mountThreads, func(thread int) error {
				for i := range mountFiles / mountThreads {
					if err := errors.Join(ctx.Err(), do(threadFile(dir, thread, i))); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err := all(func(name string) error { return os.WriteFile(name, data, 0o644) }); err != nil {
			return 0, err
		}
		if cold {
			if err := e.makeCold(ctx, dir); err != nil {
				return 0, err
			}
		}
		cpu, began := e.cpuSeconds(), time.Now()
		err := all(do)
		took := time.Since(began)
		e.recordCallCPU(cpu, mountFiles)
		return mountFiles / took.Seconds(), err
	}
}

func readingCold(ctx context.Context, e *env, dir string) (float64, error) {
	return eachFile(4*dfs.KiB, true, func(name string) error { return readFileWhole(name, 4*dfs.KiB) })(ctx, e, dir)
}

func statCold(ctx context.Context, e *env, dir string) (float64, error) {
	return eachFile(0, true, func(name string) error {
		_, err := os.Lstat(name)
		return err
	})(ctx, e, dir)
}

func renaming(ctx context.Context, e *env, dir string) (float64, error) {
	return eachFile(0, false, func(name string) error { return os.Rename(name, name+"-renamed") })(ctx, e, dir)
}

func unlinking(ctx context.Context, e *env, dir string) (float64, error) {
	return eachFile(0, false, os.Remove)(ctx, e, dir)
}

// listingCold lists a directory of 20,000 names. Entries per second.
func listingCold(ctx context.Context, e *env, dir string) (float64, error) {
	const entries = 20_000
	if err := forAll(mountThreads, func(thread int) error {
		for i := thread; i < entries; i += mountThreads {
			f, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf("entry-%06d", i)), os.O_CREATE|os.O_WRONLY, 0o644)
			if err != nil {
				return err
			}
			if err := errors.Join(ctx.Err(), f.Close()); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	if err := e.makeCold(ctx, dir); err != nil {
		return 0, err
	}
	cpu, began := e.cpuSeconds(), time.Now()
	d, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	names, err := d.Readdirnames(-1)
	took := time.Since(began)
	e.recordCallCPU(cpu, entries)
	if err == nil && len(names) != entries {
		err = fmt.Errorf("%d names, want %d", len(names), entries)
	}
	return entries / took.Seconds(), errors.Join(err, d.Close())
}

// script runs a shell script in a directory. Seconds.
func script(ctx context.Context, dir, text string, env ...string) (float64, error) {
	cmd := exec.CommandContext(ctx, "sh", "-euc", text)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // kill the shell's children too, or the mount stays busy
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	began := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return time.Since(began).Seconds(), nil
}

func copyTree(ctx context.Context, e *env, dir string) (float64, error) {
	return script(ctx, dir, "cp -r $TREE tree; sync tree", "TREE="+e.tree)
}

func gitWork(ctx context.Context, e *env, dir string) (float64, error) {
	if _, err := script(ctx, dir, "cp -r $TREE/src/cmd repo", "TREE="+e.tree); err != nil {
		return 0, err
	}
	return script(ctx, dir, "cd repo; git init -q .; git add -A; git commit -qm all; git gc -q; cd ..; git clone -q repo clone",
		"GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@b", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@b", "HOME="+e.dir)
}

// goBuild builds the sources of the working directory, with source and cache in dir.
func goBuild(ctx context.Context, _ *env, dir string) (float64, error) {
	if out, err := exec.CommandContext(ctx, "sh", "-euc", "git ls-files -z | xargs -0 cp --parents -t "+dir).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("copying the sources: %w: %s", err, bytes.TrimSpace(out))
	}
	return script(ctx, dir, "go build -o built ./cmd/dfs", "GOCACHE="+filepath.Join(dir, "cache"))
}
