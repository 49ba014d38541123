package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
)

// codedRestore is a cluster that codes the files of /c on demand, and whose master a test restores.
type codedRestore struct {
	*Cluster
	t     *testing.T
	ctx   context.Context
	c     *client.Client
	want  map[string][]byte // the files' contents
	grace time.Duration     // the next master's GarbageGrace

	decodes  atomic.Int64           // calls of DecodeChunk since the restore
	slow     atomic.Pointer[string] // the host that takes 20 s to build a fragment
	building atomic.Bool            // it has been asked to

	noDeletions atomic.Bool // calls of DeleteReplicas are lost
}

const (
	codedRestoreChunk = 2 * dfs.MiB
	codedRestoreSmall = 1_100_000 // enough to be coded
	codedRestoreSize  = codedRestoreChunk + codedRestoreSmall
	codedRestoreGrace = 15 * time.Second // how long garbage stays after a restore
)

func withCodedRestore(t *testing.T, cfg Config, scenario func(r *codedRestore)) {
	suite.Long(t)
	r := &codedRestore{grace: 24 * time.Hour, want: map[string][]byte{}}
	cfg.Master = func(c *master.Config) {
		c.DeadAfter, c.GarbageGrace = 20*time.Second, r.grace
	}
	cfg.Faults = func(_ context.Context, addr, method string) (f rpc.Fault) {
		if strings.HasSuffix(method, "DecodeChunk") {
			r.decodes.Add(1)
		}
		if slow := r.slow.Load(); slow != nil && strings.HasPrefix(addr, *slow+":") && strings.HasSuffix(method, "BuildFragment") {
			r.building.Store(true)
			f.Delay = 20 * time.Second
		}
		f.DropRequest = r.noDeletions.Load() && strings.HasSuffix(method, "DeleteReplicas")
		return f
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		r.Cluster, r.t, r.ctx, r.c = cl, t, ctx, cl.admin(ctx, t)
		defer func() { _ = r.c.Close() }()
		check(t, errors.Join(r.c.Mkdir(ctx, "/c", 0o755), r.c.Mkdir(ctx, "/coding", 0o755)))
		scenario(r)
	})
}

func (r *codedRestore) create(size int, paths ...string) {
	for _, path := range paths {
		r.createReplicated(size, 3, path)
	}
}

func (r *codedRestore) createReplicated(size, replication int, path string) {
	r.want[path] = pattern(size, uint64(len(r.want)))
	f, err := r.c.CreateFile(r.ctx, path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: codedRestoreChunk, Replication: replication})
	check(r.t, err)
	_, err = f.Write(r.want[path])
	check(r.t, errors.Join(err, f.Close()))
}

// overwrite writes 1,000 new bytes at an offset.
func (r *codedRestore) overwrite(path string, off int) {
	old := r.want[path]
	data := pattern(1000, uint64(time.Now().UnixMilli()))
	f, err := r.c.OpenFile(r.ctx, path, os.O_RDWR, 0)
	check(r.t, err)
	_, err = f.WriteAt(data, int64(off))
	check(r.t, errors.Join(err, f.Sync(r.ctx), f.Close()))
	r.want[path] = slices.Concat(old[:off], data, old[min(len(old), off+len(data)):])
}

func (r *codedRestore) truncate(path string, size int) {
	check(r.t, r.c.Truncate(r.ctx, path, int64(size)))
	r.want[path] = r.want[path][:size]
}

// holders returns the servers of a chunk of a file.
func (r *codedRestore) holders(path string, chunk int) (ids []dfs.ServerID) {
	list, err := r.c.Admin().Chunks(r.ctx, path)
	check(r.t, err)
	for _, replica := range list[chunk].Replicas {
		ids = append(ids, replica.Server)
	}
	return ids
}

func (r *codedRestore) isCoded(path string) bool {
	list, err := r.c.Admin().Chunks(r.ctx, path)
	check(r.t, err)
	return !slices.ContainsFunc(list, func(k client.ChunkInfo) bool { return !k.Coded() })
}

// beginCoding moves files under a policy. end waits until they are coded, and takes them out again,
// so that a later write leaves them replicated.
func (r *codedRestore) beginCoding(p client.Policy, paths ...string) (end func()) {
	moved := func(path string) string { return "/coding/" + filepath.Base(path) }
	for _, path := range paths {
		check(r.t, r.c.Rename(r.ctx, path, moved(path)))
	}
	p.Code = client.Code{Data: 4, Parity: 2}
	check(r.t, r.c.Admin().SetPolicy(r.ctx, "/coding", p))
	return func() {
		for _, path := range paths {
			for end := time.Now().Add(time.Minute); !r.isCoded(moved(path)); time.Sleep(time.Second) {
				if time.Now().After(end) {
					status, err := r.c.Admin().PolicyStatus(r.ctx, "/coding")
					r.t.Fatalf("%s is not coded: %+v, %v", path, status, err)
				}
			}
			check(r.t, r.c.Rename(r.ctx, moved(path), path))
		}
		check(r.t, r.c.Admin().UnsetPolicy(r.ctx, "/coding"))
		time.Sleep(2 * time.Second) // the replicas are deleted
	}
}

func (r *codedRestore) code(paths ...string) { r.beginCoding(client.Policy{}, paths...)() }

func (r *codedRestore) backupFile() string { return filepath.Join(r.cfg.Dir, "backup") }

func (r *codedRestore) backUp() { takeBackup(r.ctx, r.t, r.Cluster, r.backupFile()) }

// restore replaces the master by its backup. It kills the lost servers, and returns their numbers.
func (r *codedRestore) restore(lost ...dfs.ServerID) (killed []int) {
	check(r.t, errors.Join(r.c.Close(), r.KillMaster(r.ctx), os.RemoveAll(r.masterDir(0))))
	for _, id := range lost {
		killed = append(killed, r.index(r.t, id))
	}
	r.kills(r.ctx, r.t, killed...)
	r.decodes.Store(0)
	r.grace = codedRestoreGrace
	_, err := master.Restore(r.ctx, master.RestoreConfig{Dir: r.masterDir(0), File: r.backupFile(), Without: lost})
	check(r.t, errors.Join(err, r.StartMaster(r.ctx)))
	r.c = r.admin(r.ctx, r.t)
	return killed
}

// verify reads all files, and checks the master's records and that nothing was decoded.
func (r *codedRestore) verify() {
	r.t.Helper()
	for path, want := range r.want {
		if got, err := r.c.ReadFile(r.ctx, path); err != nil || !bytes.Equal(got, want) {
			r.t.Errorf("%s has %d bytes, want %d; they differ from %d on (%v)", path, len(got), len(want), differ(got, want), err)
		}
	}
	if r.checkDerivedState(r.t); r.decodes.Load() > 0 {
		r.t.Errorf("%d replicas were decoded", r.decodes.Load())
	}
	if r.t.Failed() {
		r.t.FailNow()
	}
}

// settle waits until repair is done and all garbage has expired, and verifies the files again.
func (r *codedRestore) settle() {
	r.t.Helper()
	time.Sleep(30 * time.Second)
	if report := awaitIdle(r.t, r.c, 2*time.Minute); report.UnderReplicated+report.Missing+report.Corrupt > 0 {
		r.t.Errorf("%d chunks are under-replicated, %d missing and %d corrupt", report.UnderReplicated, report.Missing, report.Corrupt)
	}
	time.Sleep(2 * codedRestoreGrace)
	r.verify()
}

// lostAndFound returns the paths of the files in lost+found.
func (r *codedRestore) lostAndFound() []string {
	paths, err := fs.Glob(r.c.FS(r.ctx), "lost+found-*/*")
	check(r.t, err)
	for i := range paths {
		paths[i] = "/" + paths[i]
	}
	return paths
}

// TestRestoreCoded restores one backup under files with different histories, and then again.
func TestRestoreCoded(t *testing.T) {
	withCodedRestore(t, Config{Chunkservers: 7}, func(r *codedRestore) {
		codedBefore := []string{"/c/unchanged", "/c/written", "/c/truncated", "/c/appended", "/c/coded-again", "/c/deleted"}
		codedAfter := []string{"/c/coded", "/c/coded-then-deleted", "/c/coded-then-written", "/c/truncated-then-coded"}
		twoChunks := []string{"/c/unchanged", "/c/truncated", "/c/coded", "/c/truncated-then-coded"}
		r.create(codedRestoreSize, twoChunks...)
		r.create(codedRestoreSmall, slices.DeleteFunc(slices.Concat(codedBefore, codedAfter), func(p string) bool { return r.want[p] != nil })...)
		r.code(codedBefore...)
		r.backUp()

		r.overwrite("/c/written", 5000)
		r.truncate("/c/truncated", 1_150_000)
		r.overwrite("/c/appended", codedRestoreSmall)
		r.truncate("/c/truncated-then-coded", 1_200_000)
		r.create(codedRestoreSmall, "/c/new", "/c/new-then-written")
		r.code(append(codedAfter, "/c/new", "/c/new-then-written")...)
		r.overwrite("/c/coded-then-written", 9000)
		r.overwrite("/c/new-then-written", 9000)
		for i := range 2 {
			r.overwrite("/c/coded-again", 1000*i)
			r.code("/c/coded-again")
		}
		check(r.t, errors.Join(r.c.Remove(r.ctx, "/c/deleted"), r.c.Remove(r.ctx, "/c/coded-then-deleted")))
		time.Sleep(5 * time.Second)
		unknown := [][]byte{r.want["/c/new"], r.want["/c/new-then-written"]}
		delete(r.want, "/c/new")
		delete(r.want, "/c/new-then-written")

		for round := range 2 {
			r.restore()
			found := r.lostAndFound()
			if len(found) != len(unknown) {
				r.t.Fatalf("lost+found has %q", found)
			}
			for i, path := range found {
				r.want[path] = unknown[i]
			}
			r.verify()
			r.settle()
			for _, path := range []string{"/c/unchanged", "/c/coded", "/c/coded-again", "/c/deleted", "/c/coded-then-deleted", found[0]} {
				if !r.isCoded(path) {
					r.t.Errorf("%s is not coded", path)
				}
			}
			wantProblems(r.ctx, r.t, r.c, "/")
			if round > 0 {
				break
			}
			for _, path := range found {
				delete(r.want, path)
			}
			for _, path := range []string{"/c/written", "/c/coded-then-written", "/c/appended"} {
				r.overwrite(path, len(r.want[path])-500)
			}
			r.code("/c/written", "/c/coded-then-written", "/c/appended")
		}
	})
}

// TestRestoreDuringEncode takes the backup while one fragment is missing.
func TestRestoreDuringEncode(t *testing.T) {
	for name, finished := range map[string]bool{"finished": true, "unfinished": false} {
		t.Run(name, func(t *testing.T) {
			withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
				r.create(codedRestoreSmall, "/c/f")
				r.slow.Store(new(ChunkserverHost(0)))
				r.beginCoding(client.Policy{}, "/c/f")
				eventually(r.t, time.Minute, "an encode has begun", r.building.Load)
				time.Sleep(5 * time.Second)
				check(r.t, r.c.Admin().UnsetPolicy(r.ctx, "/coding"))
				r.backUp()
				if finished {
					time.Sleep(30 * time.Second)
				}
				r.want = map[string][]byte{"/coding/f": r.want["/c/f"]}
				r.restore()
				r.verify()
				r.settle()
				if r.isCoded("/coding/f") != finished {
					r.t.Errorf("the file is on %v", r.holders("/coding/f", 0))
				}
				r.overwrite("/coding/f", 100)
				wantContent(r.ctx, r.t, r.c, "/coding/f", r.want["/coding/f"])
			})
		})
	}
}

// TestRestoreAfterRebuild: fragments are rebuilt elsewhere after the backup. Their former servers
// return with their copies just before the restore, and then the servers of two others are lost.
func TestRestoreAfterRebuild(t *testing.T) {
	withCodedRestore(t, Config{Chunkservers: 9}, func(r *codedRestore) {
		r.create(codedRestoreSmall, "/c/f")
		r.code("/c/f")
		r.backUp()
		before := r.holders("/c/f", 0)
		away := []int{r.index(r.t, before[0]), r.index(r.t, before[4])}
		r.kills(r.ctx, r.t, away...)
		r.settle()
		check(r.t, r.KillMaster(r.ctx))
		_, err := r.launchChunkserver(r.ctx, away[0])
		check(r.t, err)
		_, err = r.launchChunkserver(r.ctx, away[1])
		check(r.t, err)
		r.restore(before[1], before[2])
		r.verify()
		r.settle()
		for _, id := range before[1:3] {
			check(r.t, r.c.Admin().RemoveChunkserver(r.ctx, id, client.RemoveChunkserverOptions{}))
		}
	})
}

// TestRestoreWithoutFragmentServers restores files that were coded before and after the backup
// without some of exactly k + m servers, which return later.
func TestRestoreWithoutFragmentServers(t *testing.T) {
	for name, lost := range map[string]int{"m": 2, "m+1": 3} {
		t.Run(name, func(t *testing.T) {
			withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
				r.create(codedRestoreSize, "/c/before", "/c/after")
				r.code("/c/before")
				r.backUp()
				r.code("/c/after")
				killed := r.restore(r.holders("/c/after", 0)[:lost]...)
				time.Sleep(40 * time.Second)
				if lost == 2 {
					r.verify()
					r.overwrite("/c/after", codedRestoreChunk+5)
					r.decodes.Store(0)
				} else {
					short, cancel := context.WithTimeout(r.ctx, 3*time.Second)
					_, err := r.c.ReadFile(short, "/c/after")
					cancel()
					if report := awaitIdle(r.t, r.c, 0); err == nil || report.Missing != 4 {
						r.t.Errorf("a read returns %v, and %d chunks are missing", err, report.Missing)
					}
					r.starts(r.ctx, r.t, killed[2])
					killed = killed[:2]
					time.Sleep(20 * time.Second)
					r.verify()
				}
				r.starts(r.ctx, r.t, killed...)
				r.settle()
				wantProblems(r.ctx, r.t, r.c, "/")
				r.kills(r.ctx, r.t, r.index(r.t, r.holders("/c/after", 0)[3]), r.index(r.t, r.holders("/c/after", 0)[4]))
				r.verify()
			})
		})
	}
}

// TestRestoreWithoutNewerReplicas: the restore misses all replicas of a decoded chunk. The file
// used to have its earlier bytes, and the leader deleted the replicas when they returned.
func TestRestoreWithoutNewerReplicas(t *testing.T) {
	for _, fate := range []string{"all return", "one returns", "lost"} {
		t.Run(fate, func(t *testing.T) {
			withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
				r.createReplicated(codedRestoreSmall, 2, "/c/f")
				r.code("/c/f")
				r.backUp()
				r.overwrite("/c/f", 0)
				without := r.holders("/c/f", 0)
				if fate == "lost" {
					list, err := r.c.Admin().Chunks(r.ctx, "/c/f")
					check(r.t, err)
					servers := []int{r.index(r.t, without[0]), r.index(r.t, without[1])}
					r.kills(r.ctx, r.t, servers...)
					for _, i := range servers {
						check(r.t, r.Disk(i).Remove(logFile(list[0].Chunk)))
					}
					r.starts(r.ctx, r.t, servers...)
					without = nil
				}
				killed := r.restore(without...)
				r.wantMissing("/c/f")
				switch fate {
				case "lost":
					return
				case "one returns":
					r.starts(r.ctx, r.t, killed[0])
					time.Sleep(10 * time.Second)
					check(r.t, second(r.c.Admin().RevertFile(r.ctx, "/c/f", client.RevertOptions{DryRun: true})))
					r.wantMissing("/c/f")
					check(r.t, second(r.c.Admin().Fsck(r.ctx, "/c/f", client.FsckOptions{}, func(f client.Finding) error {
						if !f.Left.Revertible {
							r.t.Errorf("fsck suggests no revert: %+v", f)
						}
						return nil
					})))
					check(r.t, second(r.c.Admin().RevertFile(r.ctx, "/c/f", client.RevertOptions{})))
				default:
					r.starts(r.ctx, r.t, killed...)
				}
				r.settle()
			})
		})
	}
}

// wantMissing waits until absent servers are dead, and checks that a file's only chunk is missing.
func (r *codedRestore) wantMissing(path string) {
	r.t.Helper()
	time.Sleep(35 * time.Second)
	short, cancel := context.WithTimeout(r.ctx, 3*time.Second)
	defer cancel()
	_, err := r.c.ReadFile(short, path)
	if report := awaitIdle(r.t, r.c, time.Minute); err == nil || report.Missing != 1 {
		r.t.Fatalf("a read returns the error %v, and %d chunks are missing", err, report.Missing)
	}
}

// TestRestoreCodedSnapshots: a snapshot keeps its bytes if any form has them, and fails otherwise.
func TestRestoreCodedSnapshots(t *testing.T) {
	withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
		check(r.t, r.c.Mkdir(r.ctx, "/d", 0o755))
		kept := []string{"/c/unchanged", "/c/written", "/c/deleted", "/c/coded-later"}
		r.create(codedRestoreSmall, append(kept, "/d/rewritten")...)
		r.code(kept[:3]...)
		_, err := r.c.CreateSnapshot(r.ctx, "/c", "s")
		check(r.t, err)
		snapshotOfD(r.ctx, r.t, r.c, "s")
		for _, path := range kept {
			r.want["/c/.snapshot/s/"+filepath.Base(path)] = r.want[path]
		}
		check(r.t, r.c.Remove(r.ctx, "/c/deleted"))
		delete(r.want, "/c/deleted")
		time.Sleep(10 * time.Second)
		r.backUp()

		r.overwrite("/c/written", 100)
		r.overwrite("/d/rewritten", 100)
		_, err = r.c.Admin().DeleteSnapshot(r.ctx, "/d", "s", client.DeleteSnapshotOptions{})
		check(r.t, err)
		r.code("/c/coded-later", "/d/rewritten")
		r.restore()
		r.verify()
		r.settle()
		for range 2 { // coded, and then decoded
			if got, err := r.c.ReadFile(r.ctx, "/d/.snapshot/s/rewritten"); err == nil {
				r.t.Errorf("the snapshot has %d bytes that are not its own", len(got))
			}
			if got := problemsWithSnapshots(r.ctx, r.t, r.c, "/"); len(got) != 1 || !strings.HasSuffix(got[0], "/d/.snapshot/s/rewritten") {
				r.t.Errorf("fsck finds %q", got)
			}
			for _, path := range []string{"/d/rewritten", "/c/coded-later", "/c/unchanged"} {
				r.overwrite(path, 2000)
			}
			r.decodes.Store(0)
			r.verify()
		}
	})
}

// TestRestoreKeepsDataInItsClass: data that a policy has moved since the backup does not move back.
func TestRestoreKeepsDataInItsClass(t *testing.T) {
	classes := func(i int, c *chunkserver.Config) {
		if i >= 3 {
			c.Class = "hdd"
		}
	}
	withCodedRestore(t, Config{Chunkservers: 9, Chunkserver: classes}, func(r *codedRestore) {
		r.create(codedRestoreSmall, "/c/f")
		r.backUp()
		r.create(codedRestoreSmall, "/c/new")
		r.beginCoding(client.Policy{IdleClass: "hdd"}, "/c/f", "/c/new")()
		want := [][]dfs.ServerID{r.holders("/c/f", 0), r.holders("/c/new", 0)}
		delete(r.want, "/c/new")
		r.restore()
		r.settle()
		for i, path := range append([]string{"/c/f"}, r.lostAndFound()...) {
			if got := r.holders(path, 0); !slices.Equal(got, want[i]) {
				r.t.Errorf("%s has moved from %v to %v", path, want[i], got)
			}
		}
	})
}

// TestRestoredPolicyDecodesNothing: the policy in the backup has no code.
func TestRestoredPolicyDecodesNothing(t *testing.T) {
	withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
		plain := client.Policy{Replication: 3}
		check(r.t, r.c.Admin().SetPolicy(r.ctx, "/coding", plain))
		r.create(codedRestoreSmall, "/coding/f")
		r.backUp()
		r.code("/coding/f")
		r.restore()
		r.settle()
		if status, err := r.c.Admin().PolicyStatus(r.ctx, "/coding"); err != nil || !status[0].Has(client.ReasonBlocked) {
			r.t.Errorf("the status is %+v, %v", status, err)
		}
		check(r.t, r.c.Admin().SetPolicy(r.ctx, "/coding", plain))
		eventually(r.t, time.Minute, "the file is decoded", func() bool { return !r.isCoded("/coding/f") })
	})
}
