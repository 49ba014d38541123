package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// These rows of -peers show what small files cost the masters. Only builds of dfs take part.

// deferredWork is the time in which masters finish the work that follows a commit.
const deferredWork = 3 * time.Second

func masterRows() []row {
	rows := []row{
		peerRow("masters: cp -r with a stopped follower", "/s", copyWithStoppedFollower),
		peerRow("masters: leader's CPU time, 30 writers", "µs/file", leaderCPUOfWriters),
		peerRow("masters: CPU time of a first read", "% of a later one", inKept("crypto", copyCrypto, firstReadCPU)),
	}
	for i := range rows {
		rows[i].onlyDFS = true
	}
	return rows
}

// masterPIDs returns the processes of the leader and of the followers.
func (e *env) masterPIDs(ctx context.Context) (leader int, followers []int, _ error) {
	for _, n := range e.cluster.Nodes("master") {
		metrics, err := fetch(ctx, n.LogFile, "http_listen", "/metrics")
		if err != nil {
			return 0, nil, err
		}
		if strings.Contains(metrics, "\ndfs_master_leader 1\n") {
			leader = n.PID
		} else {
			followers = append(followers, n.PID)
		}
	}
	if leader == 0 || len(followers) == 0 {
		return 0, nil, errors.New("the masters lack a leader or a follower")
	}
	return leader, followers, nil
}

// copyWithStoppedFollower freezes a follower after the mount has started. Files per second.
func copyWithStoppedFollower(ctx context.Context, e *env, dir string) (float64, error) {
	files, err := countFiles(e.crypto())
	if err != nil {
		return 0, err
	}
	return onNewMount(int(files), func(ctx context.Context, e *env, dir string) (float64, error) {
		_, followers, err := e.masterPIDs(ctx)
		if err != nil {
			return 0, err
		}
		if err := syscall.Kill(followers[0], syscall.SIGSTOP); err != nil {
			return 0, err
		}
		seconds, err := e.script(ctx, dir, copyCrypto)
		return seconds, errors.Join(err, syscall.Kill(followers[0], syscall.SIGCONT))
	})(ctx, e, dir)
}

// leaderCPUOfWriters lets many mounts write small files at once, each in its own directory. It
// returns the leader's CPU microseconds per file, including the end of the mounts.
func leaderCPUOfWriters(ctx context.Context, e *env, dir string) (float64, error) {
	const writers, each = 30, 100
	leader, _, err := e.masterPIDs(ctx)
	if err != nil {
		return 0, err
	}
	// As in Go's src/crypto, two thirds of the files have up to 4 KiB.
	contents := [][]byte{randomBytes(dfs.KiB, 1), randomBytes(3*dfs.KiB, 2), randomBytes(16*dfs.KiB, 3)}
	var before time.Duration
	err = e.withMounts(ctx, writers, func(mounts []string) error {
		before = cpuTime(leader)
		return forAll(writers, func(writer int) error {
			own := filepath.Join(mounts[writer], strings.TrimPrefix(dir, e.mount), fmt.Sprint(writer))
			err := os.Mkdir(own, 0o755)
			for i := 0; i < each && err == nil; i++ {
				err = errors.Join(ctx.Err(), os.WriteFile(filepath.Join(own, fmt.Sprint(i)), contents[i%len(contents)], 0o644))
			}
			return err
		})
	})
	err = errors.Join(err, async.Sleep(ctx, deferredWork))
	return float64((cpuTime(leader) - before).Microseconds()) / (writers * each), err
}

// withMounts calls f with n additional mounts of the cluster.
func (e *env) withMounts(ctx context.Context, n int, f func(mounts []string) error) (err error) {
	var mounts []string
	defer func() {
		err = errors.Join(err, forAll(len(mounts), func(i int) error { return e.dfs(context.Background(), "umount", mounts[i]) }))
	}()
	for i := range n {
		dir := filepath.Join(e.dir, fmt.Sprint("mnt", i))
		// An interrupted command could leave a mount that is not in the list.
		if err := e.mountAt(context.WithoutCancel(ctx), dir, ""); err != nil {
			return err
		}
		mounts = append(mounts, dir)
	}
	return f(mounts)
}

// firstReadCPU makes a tree's access times two days old, and reads it twice, on new mounts. It
// returns the masters' CPU time for the first read, in percent of that for the second. What idle
// masters use in the same time does not count.
func firstReadCPU(ctx context.Context, e *env, dir string) (float64, error) {
	_, err := e.script(ctx, dir, "find tree -type f -print0 | xargs -0 -P 16 -n 50 touch -a -d '2 days ago'")
	if err := errors.Join(err, e.remount(ctx, dir), async.Sleep(ctx, deferredWork)); err != nil {
		return 0, err
	}
	idle := func() error { return nil }
	read := func() error {
		_, err := e.script(ctx, dir, catTree)
		return errors.Join(err, e.remount(ctx, dir)) // a mount reports access times at its end at the latest
	}
	var cpu, seconds [4]float64
	for i, step := range []func() error{idle, read, read, idle} {
		if cpu[i], seconds[i], err = e.mastersCPU(ctx, step); err != nil {
			return 0, err
		}
	}
	idleRate := min(cpu[0]/seconds[0], cpu[3]/seconds[3]) // background work may have disturbed one
	first, later := cpu[1]-idleRate*seconds[1], cpu[2]-idleRate*seconds[2]
	_, err = e.script(ctx, dir, `[ -z "$(find tree -type f -size +0 -atime +0)" ] || { echo reads have left old access times; exit 1; }`)
	return 100 * first / later, err
}

// mastersCPU calls f and waits for deferred work. It returns the CPU seconds of all masters, and
// the seconds that have passed.
func (e *env) mastersCPU(ctx context.Context, f func() error) (cpu, seconds float64, err error) {
	total := func() (sum time.Duration) {
		for _, n := range e.cluster.Nodes("master") {
			sum += cpuTime(n.PID)
		}
		return sum
	}
	before, began := total(), time.Now()
	err = errors.Join(f(), async.Sleep(ctx, deferredWork))
	return (total() - before).Seconds(), time.Since(began).Seconds(), err
}
