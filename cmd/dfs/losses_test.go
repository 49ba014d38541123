package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// powerRig is a rig on virtual time, with the directory /d, whose three chunkservers can lose
// power.
type powerRig struct {
	*rig
	disks     [3]*vfstest.Crashable
	stats     atomic.Int64 // the questions about logs
	statDelay atomic.Int64 // of each, in nanoseconds

	logMu sync.Mutex
	log   bytes.Buffer // guarded by logMu: the master's
}

func withPowerRig(t *testing.T, test func(*powerRig)) {
	bubble.Test(t, func(t *testing.T) {
		r := &powerRig{rig: newRig(t)}
		for i := range r.disks {
			r.disks[i] = vfstest.NewCrashable()
		}
		r.env.WrapAdmin = nil
		r.config.Master = func(c *master.Config) { c.Logger = hclog.New(&hclog.LoggerOptions{Output: &r.log, Mutex: &r.logMu}) }
		r.config.Chunkserver = func(i int, c *chunkserver.Config) { c.Disks[0].FS = r.disks[i] }
		r.config.Faults = func(_ context.Context, _, method string) rpc.Fault {
			if method != dfsv1.Chunk_Stat_FullMethodName {
				return rpc.Fault{}
			}
			r.stats.Add(1)
			return rpc.Fault{Delay: time.Duration(r.statDelay.Load())}
		}
		r.ok("mkdir", "/d")
		time.Sleep(dfs.SyncInterval + time.Second) // the boot ids are recorded, and the next round is far away
		test(r)
	})
}

func (r *powerRig) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

// write writes to the start of a file, and closes it without a sync.
func (r *powerRig) write(path string, size, replicas int) {
	f, err := r.root().CreateFile(r.t.Context(), path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB, Replication: replicas})
	r.must(err)
	_, err = f.Write(bytes.Repeat([]byte{7}, size))
	r.must(err, f.Close())
}

// blackout cuts the power of all servers, and starts the master and some chunkservers again.
func (r *powerRig) blackout(returning ...int) {
	ctx := r.t.Context()
	r.must(r.cluster.KillMaster(ctx))
	for i, d := range r.disks {
		r.must(r.cluster.KillChunkserver(ctx, i))
		r.disks[i] = d.CrashKeepNothing()
	}
	r.must(r.cluster.StartMaster(ctx))
	for _, i := range returning {
		r.must(r.cluster.StartChunkserver(ctx, i))
	}
	time.Sleep(10 * time.Second)
}

func (r *powerRig) wantFinding(name string, want bool) {
	r.t.Helper()
	if _, out, _ := r.run("admin", "health", "--json"); strings.Contains(out, `"finding":"`+name) != want {
		r.t.Errorf("the finding %s should be %v in %s", name, want, out)
	}
}

func TestLosses(t *testing.T) {
	withPowerRig(t, func(r *powerRig) {
		r.expect("admin losses", 0, "No file is listed")
		r.write("/overwritten", 9000, 3)
		r.write("/whole", 9000, 3)
		time.Sleep(dfs.SyncInterval)
		for _, path := range []string{"/overwritten", "/replaced", "/d/odd\n\x1b\xff", "/new"} {
			r.write(path, 5000, 3)
		}
		r.blackout(0, 1, 2)
		r.expectAll(
			typed{"admin health", 1, "4 files lost writes in a power failure or a revert ('dfs admin losses' lists the files)"},
			typed{"admin losses", 0, "9000 9000 inside /overwritten"},
			typed{"admin losses /d", 0, "5000 0 end /d/odd%0A%1B%FF"},
			typed{"admin losses --json /d", 0, `"inside":false,"length":0,"old_length":5000,"path":"/d/odd\n\u001b` + "\ufffd" + `","path_base64":"L2Qvb2RkChv/","time":"2000-`},
			typed{"admin losses /new", 0, "end /new"},
			typed{"admin losses /whole", 0, "No file is listed"},
			typed{"admin losses --clear / /nope", 1, "No such file"},
			typed{"admin losses --clear --json /new", 0, `{"cleared":1,"path":"/new"}`},
		)
		if err := r.root().Rename(r.t.Context(), "/new", "/whole"); !errors.Is(err, syscall.EIO) {
			r.t.Errorf("after the clearing, the writer's rename returns %v", err)
		}
		r.ok("cp", "-f", "/whole", "/replaced")
		r.ok("rm", "-r", "-skipTrash", "/d")
		time.Sleep(10 * time.Second)
		r.expect("admin health", 1, "1 file lost writes")
		r.expect("admin losses --clear", 0, "/: cleared the losses of 1 file")
		r.wantFinding("lost-writes", false)
	})
}

// Only the replicas knew the size, but ls showed the recorded one, and so did the list of losses.
func TestUnknownSize(t *testing.T) {
	withPowerRig(t, func(r *powerRig) {
		ctx := r.t.Context()
		f, err := r.root().CreateFile(ctx, "/d/log", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB})
		r.must(err)
		_, err = f.Write(make([]byte, 100_000))
		r.must(err, f.Sync(ctx))
		chunks, err := r.root().Admin().Chunks(ctx, "/d/log")
		r.must(err)
		time.Sleep(dfs.SyncInterval)
		for i := range r.disks {
			r.must(r.cluster.KillChunkserver(ctx, i))
		}
		r.expectAll(
			typed{"ls /d", 1, "`/d/log': Cannot determine the exact length"},
			typed{"ls -C /d", 0, "/d/log"},
			typed{"ls --json /d", 0, `"length_is_bound":true`},
		)
		log := fmt.Sprintf("chunks/%02x/%s", uint8(chunks[0].Chunk), chunks[0].Chunk)
		for i, d := range r.disks {
			r.must(d.Remove(log), r.cluster.StartChunkserver(ctx, i))
		}
		time.Sleep(time.Minute)
		r.ok("admin", "revert", "/d/log")
		r.expect("admin losses", 0, "unknown 0 end /d/log")
	})
}

func TestRevertOfADirectory(t *testing.T) {
	withPowerRig(t, func(r *powerRig) {
		r.ok("mkdir", "/d/sub", "/healthy")
		for i := range 20 {
			r.write(fmt.Sprint("/healthy/", i), 5000, 3)
		}
		time.Sleep(dfs.SyncInterval)
		r.write("/d/a", 2*dfs.MiB+5000, 3)
		r.write("/d/sub/b\n", 5000, 3)
		r.write("/outside", 5000, 3)
		r.ok("ln", "/d/a", "/d/link")
		r.ok("ln", "-s", "/outside", "/d/symlink")
		r.blackout(0)
		r.expect("admin revert /d", 1, "master has just started")
		r.must(r.cluster.StartChunkserver(r.t.Context(), 1))
		time.Sleep(10 * time.Second)
		r.expect("admin revert /d", 1, "may have newer data")
		time.Sleep(2 * time.Minute)
		before := r.stats.Load()
		if time.Sleep(time.Minute + time.Second/3); r.stats.Load()-before > 1000 {
			r.t.Errorf("five chunks that wait for a server cost %d calls a minute", r.stats.Load()-before)
		}
		before = r.stats.Load()
		if r.expect("admin revert /healthy", 0, "no chunk needs"); r.stats.Load()-before >= 20 {
			r.t.Errorf("20 healthy chunks cost %d calls", r.stats.Load()-before)
		}
		r.expectAll(
			typed{"admin health --json", 2, `"dfs admin revert --plan /"`},
			typed{"admin revert --plan /", 0, "/d/sub/b%0A: chunk 0 has no reachable replica; the file would end there"},
			typed{"admin fsck /d", 1, "which shortens the file or leaves zeros in it: dfs admin revert /d/a"},
			typed{"admin fsck /d", 1, "files at once: dfs admin revert /d Status"},
			typed{"admin revert /d", 0, "/d/sub/b%0A: chunk 0 had no reachable replica; the file now ends there, or has zeros in its place Reverted 2 chunks."},
			typed{"admin fsck /d", 0, "is HEALTHY"},
			typed{"admin losses", 0, "2102152 0 end /d/a"},
			typed{"admin revert /", 0, "Reverted 1 chunk."},
		)
		time.Sleep(10 * time.Second)
		r.wantFinding("unreadable", false)
		r.wantFinding("lost-writes", true)
	})
}

// The machine may only be switched off, so a revert gives up nothing that it has synced.
func TestRevertOfSingleReplicas(t *testing.T) {
	withPowerRig(t, func(r *powerRig) {
		r.must(r.cluster.KillChunkserver(r.t.Context(), 0), r.cluster.KillChunkserver(r.t.Context(), 1))
		time.Sleep(2 * dfs.SyncInterval)
		r.write("/d/a-synced", 5000, 1)
		time.Sleep(2 * dfs.SyncInterval)
		r.write("/d/new", 5000, 1)
		r.write("/d/sized", 5000, 1)
		r.must(r.root().Truncate(r.t.Context(), "/d/sized", 6000))
		r.blackout(0, 1)
		time.Sleep(2 * time.Minute)
		r.expect("admin revert --plan /d/new", 0, "chunk 0 has no reachable replica")
		r.expect("admin revert /d", 1, "Reverted 2 chunks. To see what the files have lost, run: dfs admin losses revert: `/d/a-synced': Chunk 0: no reachable chunkserver")
		for path, size := range map[string]int{"/d/new": 0, "/d/sized": 6000} {
			if got := r.ok("cat", path); got != string(make([]byte, size)) {
				r.t.Errorf("%s has %d bytes", path, len(got))
			}
			r.ok("appendToFile", r.local("more", strings.Repeat("x", 5000)), path)
		}
		r.must(r.cluster.StartChunkserver(r.t.Context(), 2))
		if got := r.ok("cat", "/d/a-synced"); got != strings.Repeat("\x07", 5000) {
			r.t.Errorf("the synced file has %d other bytes", len(got))
		}
	})
}

// Slow chunkservers make the revert take several calls.
func TestRevertOfManyFiles(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	files := suite.Effort(100, 3000)
	withPowerRig(t, func(r *powerRig) {
		r.write("/d/-long", 6*dfs.MiB, 3)
		for i := range files {
			r.write(fmt.Sprint("/d/", i), 5000, 3)
		}
		r.blackout(0, 1)
		time.Sleep(70 * time.Second)
		r.statDelay.Store(int64(suite.Effort(400*time.Millisecond, time.Millisecond)))
		if n := strings.Count(r.ok("admin", "revert", "--plan", "/d"), "no reachable replica"); n != files+6 {
			r.t.Errorf("the plan has %d chunks", n)
		}
		began := time.Now()
		if r.expect("admin revert /d", 0, fmt.Sprintf("Reverted %d chunks", files+1)); time.Since(began) > time.Minute {
			r.t.Errorf("the revert takes %v", time.Since(began))
		}
		r.expect("admin fsck /", 0, "is HEALTHY")
		time.Sleep(time.Minute)
		r.logMu.Lock()
		defer r.logMu.Unlock()
		if log := r.log.String(); strings.Count(log, "\n") > 100 || !strings.Contains(log, fmt.Sprint("chunks=", files+1-10)) {
			r.t.Errorf("the master has logged:\n%.10000s", log)
		}
	})
}
