package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// diskFaults are the ways in which a whole disk fails: each says which operations return EIO.
var diskFaults = map[string]func(vfstest.OpKind) bool{
	"reads":  func(k vfstest.OpKind) bool { return k == vfstest.OpRead },
	"writes": func(k vfstest.OpKind) bool { return k == vfstest.OpWrite },
	"syncs":  func(k vfstest.OpKind) bool { return k == vfstest.OpSync || k == vfstest.OpSyncAll },
	"reads, writes and syncs": func(k vfstest.OpKind) bool {
		return k == vfstest.OpRead || k == vfstest.OpWrite || k == vfstest.OpSync || k == vfstest.OpSyncAll
	},
	"everything": func(k vfstest.OpKind) bool { return k != vfstest.OpClose },
}

// timedLog keeps the lines of a logger with their virtual times.
type timedLog struct {
	mu    sync.Mutex
	lines []string
	at    []time.Time

	stop            string        // the next goroutine that logs this text is held up
	reached, resume chan struct{} // closed when it has logged the text, and to let it go on
}

// stopAt holds up the next goroutine that logs a line with the given text.
func (l *timedLog) stopAt(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop, l.reached, l.resume = text, make(chan struct{}), make(chan struct{})
}

func (l *timedLog) logger() hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: io.Discard, Mutex: hclog.NoopLocker{}, Exclude: l.record})
}

// record takes a line in place of the logger, which then prints nothing.
func (l *timedLog) record(level hclog.Level, msg string, args ...any) (exclude bool) {
	line := fmt.Sprintln(level, msg, args)
	l.mu.Lock()
	l.lines, l.at = append(l.lines, line), append(l.at, time.Now())
	stops := l.stop != "" && strings.Contains(line, l.stop)
	if stops {
		l.stop = ""
	}
	l.mu.Unlock()
	if os.Getenv("DFS_TEST_LOG") != "" {
		fmt.Fprint(os.Stderr, time.Now().Format("04:05.000 "), line)
	}
	if stops {
		close(l.reached)
		<-l.resume
	}
	return true
}

// busiestMinute returns the lines of the minute that has the most, from an instant on.
func (l *timedLog) busiestMinute(from time.Time) (most []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for first, last := 0, 0; last < len(l.at); last++ {
		for first <= last && (l.at[first].Before(from) || l.at[last].Sub(l.at[first]) >= time.Minute) {
			first++
		}
		if last+1-first > len(most) {
			most = l.lines[first : last+1]
		}
	}
	return most
}

func (l *timedLog) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.lines, func(line string) bool { return strings.Contains(line, text) })
}

// failing is a cluster in which the first disk of each chunkserver can fail.
type failing struct {
	t         *testing.T
	ctx       context.Context
	cl        *Cluster
	c         *client.Client
	disks     []*vfstest.Inject
	serverLog timedLog // of chunkserver 0
	masterLog timedLog
	files     map[string][]byte
}

// failingShape describes a failing cluster.
type failingShape struct {
	masters, servers int
	secondDisk       bool // chunkserver 0 has one, which stays healthy
	packed           bool // small replicas are moved into packs
}

func withFailingDisks(t *testing.T, shape failingShape, scenario func(w *failing)) {
	t.Helper()
	suite.Long(t)
	w := &failing{files: map[string][]byte{}}
	for range shape.servers {
		w.disks = append(w.disks, vfstest.NewInject(vfstest.NewMem()))
	}
	second := vfstest.NewMem()
	cfg := Config{
		MasterCount: shape.masters, Chunkservers: shape.servers,
		Master: func(c *master.Config) { c.Logger = w.masterLog.logger() },
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Disks[0].FS = w.disks[i]
			if shape.packed {
				c.PackAfter, c.PackLeast = 10*time.Second, 2
			}
			if i == 0 {
				c.Logger = w.serverLog.logger()
			}
			if i == 0 && shape.secondDisk {
				c.Disks = append(c.Disks, store.Disk{Name: "second", FS: second})
			}
		},
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		w.t, w.ctx, w.cl, w.c = t, ctx, cl, cl.dial(ctx, t)
		scenario(w)
	})
}

// store writes n files with the given replication.
func (w *failing) store(prefix string, n, replicas int) {
	w.t.Helper()
	for i := range n {
		path, data := fmt.Sprint(prefix, i), pattern(20_000, uint64(len(w.files)))
		f, err := w.c.CreateFile(w.ctx, path, os.O_RDWR, 0o644, client.CreateOptions{Replication: replicas})
		check(w.t, err)
		_, err = f.Write(data)
		check(w.t, errors.Join(err, f.Sync(w.ctx), f.Close()))
		w.files[path] = data
	}
}

// fail makes the first disk of a chunkserver fail in one of the diskFaults.
func (w *failing) fail(server int, fault string) {
	w.disks[server].SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if diskFaults[fault](op.Kind) {
			return &vfstest.Fault{Err: vfs.ErrIO}
		}
		return nil
	})
}

// listing returns how many files have a replica on a chunkserver, and how many of those replicas
// are shown as valid.
func (w *failing) listing(server int) (listed, valid int) {
	w.t.Helper()
	for path := range w.files {
		k, err := w.c.Admin().Chunks(w.ctx, path)
		check(w.t, err)
		for _, r := range k[0].Replicas {
			if r.Addr == ChunkserverHost(server)+":7410" {
				listed++
				if r.State == client.ReplicaValid {
					valid++
				}
			}
		}
	}
	return listed, valid
}

// wantUnderReplicated checks that fsck and the report both count n chunks as under-replicated, and
// none as missing or corrupt.
func (w *failing) wantUnderReplicated(n int) {
	w.t.Helper()
	r, err := w.c.Admin().ClusterReport(w.ctx)
	check(w.t, err)
	if r.UnderReplicated != int64(n) || r.Missing+r.Waiting+r.Corrupt > 0 {
		w.t.Errorf("the report has %d under-replicated, %d missing and %d corrupt chunks; want %d, 0 and 0", r.UnderReplicated, r.Missing+r.Waiting, r.Corrupt, n)
	}
	totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
	check(w.t, err)
	if totals.UnderReplicated != int64(n) || totals.MissingChunks+totals.CorruptChunks > 0 {
		w.t.Errorf("fsck has %d under-replicated, %d missing and %d corrupt chunks; want %d, 0 and 0", totals.UnderReplicated, totals.MissingChunks, totals.CorruptChunks, n)
	}
}

// wantReplaced checks that all chunks have their replicas, none of them on the chunkserver.
func (w *failing) wantReplaced(server int) {
	w.t.Helper()
	if listed, _ := w.listing(server); listed > 0 {
		w.t.Errorf("%d of %d files still have a replica on the failed disk", listed, len(w.files))
	}
	w.wantUnderReplicated(0)
}

// wantDiagnosis checks that health and the master's log blame a disk, and nothing else.
func (w *failing) wantDiagnosis() {
	w.t.Helper()
	r, err := w.c.Admin().ClusterReport(w.ctx)
	check(w.t, err)
	if line := health.Judge(r, nil, time.Now()).String(); !strings.Contains(line, "failed disk") || strings.Contains(line, "chunkserver full") {
		w.t.Errorf("health says %q", line)
	}
	if w.masterLog.has("one chunkserver cannot reach") || w.masterLog.has("cannot reach each other") || w.masterLog.has("cannot reach this chunkserver") {
		w.t.Error("the master logs that one chunkserver does not reach another")
	}
}

func (w *failing) wantContents() {
	w.t.Helper()
	for path, data := range w.files {
		wantContent(w.ctx, w.t, w.c, path, data)
	}
}

// TestFailedDisk: some replicas on a failed disk used to stay in their chunks and to count as good.
// The chunkserver flooded its log, and health and the master's log blamed the wrong things.
func TestFailedDisk(t *testing.T) {
	for name, shape := range map[string]failingShape{
		"four chunkservers":  {servers: 4},
		"packed":             {servers: 4, packed: true},
		"three chunkservers": {servers: 3},
		"a second disk":      {servers: 3, secondDisk: true},
	} {
		for fault := range diskFaults {
			t.Run(name+"/"+fault, func(t *testing.T) {
				withFailingDisks(t, shape, func(w *failing) {
					t := w.t
					w.store("/old", 24, 3)
					time.Sleep(time.Minute)
					failedAt := time.Now()
					w.fail(0, fault)
					load := func(round int) {
						w.store(fmt.Sprintf("/new%d-", round), 4, 3)
						for i := 2 * round; i < 2*round+2; i++ { // most old files stay idle
							path := fmt.Sprint("/old", i)
							wantContent(w.ctx, t, w.c, path, w.files[path])
							write(w.ctx, t, w.c, path, w.files[path], true)
						}
						check(t, w.c.Remove(w.ctx, fmt.Sprint("/old", 23-round)))
						delete(w.files, fmt.Sprint("/old", 23-round))
					}
					for round := range 3 {
						load(round)
						time.Sleep(20 * time.Second)
					}
					switch {
					case shape.secondDisk:
						w.wantUnderReplicated(0)
						if _, valid := w.listing(0); valid != len(w.files) {
							t.Errorf("the second disk has valid replicas of %d of %d files", valid, len(w.files))
						}
					case shape.servers == 3:
						w.wantThreeServersUnderReplicated()
					default:
						w.wantReplaced(0)
					}
					w.wantDiagnosis()
					load(3)
					time.Sleep(2 * time.Minute)
					if lines := w.serverLog.busiestMinute(failedAt); len(lines) > 10 {
						t.Errorf("the chunkserver logs %d lines in a minute:\n%s", len(lines), strings.Join(lines[:11], ""))
					}
					if !w.serverLog.has("disk failed and is read-only") {
						t.Error("the chunkserver does not log that its disk has failed")
					}
					if shape.secondDisk { // only that disk has everything
						w.cl.kills(w.ctx, t, 1, 2)
					}
					w.wantContents()
				})
			})
		}
	}
}

// wantThreeServersUnderReplicated checks a cluster that has no place for the replicas of the failed
// disk.
func (w *failing) wantThreeServersUnderReplicated() {
	w.t.Helper()
	if _, valid := w.listing(0); valid > 0 {
		w.t.Errorf("%d replicas on the failed disk are shown as valid", valid)
	}
	totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
	check(w.t, err)
	if totals.Replicas != int64(2*len(w.files)) {
		w.t.Errorf("fsck counts %d good replicas of %d files", totals.Replicas, len(w.files))
	}
	r, err := w.c.Admin().ClusterReport(w.ctx)
	check(w.t, err)
	if r.UnderReplicated != totals.UnderReplicated || r.Missing > 0 {
		w.t.Errorf("the report has %d under-replicated and %d missing chunks, fsck %d and 0", r.UnderReplicated, r.Missing, totals.UnderReplicated)
	}
}

// TestFailedDiskAcrossRestarts interrupts the repair, and again after it. A new leader used to
// refuse the chunk report of a chunkserver that could not delete its replicas.
func TestFailedDiskAcrossRestarts(t *testing.T) {
	suite.Later(t)
	for name, interrupt := range map[string]func(w *failing){
		"the master restarts": func(w *failing) {
			check(w.t, w.cl.KillMaster(w.ctx))
			check(w.t, w.cl.StartMaster(w.ctx))
		},
		"the leader changes": func(w *failing) {
			leader := w.cl.leader()
			w.cl.killMaster(leader)
			time.Sleep(5 * time.Second)
			check(w.t, w.cl.startMaster(w.ctx, leader))
		},
		"the chunkserver restarts": func(w *failing) {
			w.cl.kills(w.ctx, w.t, 0)
			w.cl.starts(w.ctx, w.t, 0)
		},
	} {
		for _, fault := range []string{"writes", "syncs", "reads, writes and syncs"} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				shape := failingShape{servers: 4, secondDisk: true}
				if name == "the leader changes" {
					shape.masters = 3
				}
				withFailingDisks(t, shape, func(w *failing) {
					t := w.t
					w.store("/old", 24, 3)
					time.Sleep(time.Minute)
					w.fail(0, fault)
					for end := time.Now().Add(time.Minute); !w.masterLog.has("chunk reconfigured") && time.Now().Before(end); {
						time.Sleep(10 * time.Millisecond)
					}
					for range 2 {
						interrupt(w)
						time.Sleep(time.Minute)
						w.wantUnderReplicated(0)
						if listed, valid := w.listing(0); valid != listed {
							t.Errorf("%d replicas on the failed disk are still in use", listed-valid)
						}
						w.wantDiagnosis()
					}
					w.fail(0, "everything")
					w.wantContents()
				})
			})
		}
	}
}

// TestDiskFailsWhileItsChunkserverIsDown: health used to say nothing about a disk that the
// chunkserver could not open.
func TestDiskFailsWhileItsChunkserverIsDown(t *testing.T) {
	withFailingDisks(t, failingShape{servers: 3, secondDisk: true}, func(w *failing) {
		w.store("/f", 8, 3)
		w.cl.kills(w.ctx, w.t, 0)
		w.fail(0, "everything")
		w.cl.starts(w.ctx, w.t, 0)
		time.Sleep(time.Minute)
		w.wantUnderReplicated(0)
		w.wantDiagnosis()
	})
}

// TestIdleChunksOnAFailedDisk has no server that could take a copy, and no client that uses the
// chunks. Every chunk counts as under-replicated, and keeps its replica on the failed disk until
// the administrator has replaced the disk.
func TestIdleChunksOnAFailedDisk(t *testing.T) {
	withFailingDisks(t, failingShape{servers: 3}, func(w *failing) {
		w.store("/f", 8, 3)
		time.Sleep(time.Minute)
		w.fail(0, "writes")
		time.Sleep(time.Minute)
		w.wantUnderReplicated(8)
		if listed, valid := w.listing(0); listed != 8 || valid != 0 {
			w.t.Errorf("%d replicas on the failed disk are listed, %d as valid; want 8 and 0", listed, valid)
		}
		w.cl.kills(w.ctx, w.t, 0)
		w.disks[0] = vfstest.NewInject(vfstest.NewMem())
		w.cl.starts(w.ctx, w.t, 0)
		time.Sleep(2 * time.Minute)
		w.wantUnderReplicated(0)
		w.cl.kills(w.ctx, w.t, 1, 2)
		w.wantContents()
	})
}

// TestFailedDiskHasTheOnlyGoodCopy checks that repair copies from a failed disk when it has to, and
// that nothing drops such a replica before that.
func TestFailedDiskHasTheOnlyGoodCopy(t *testing.T) {
	// Each case has a file of three replicas on four chunkservers, and fails the disk of holder.
	for name, spoilOthers := range map[string]func(w *failing, holder int, others []int){
		"the other disks fail too": func(w *failing, holder int, others []int) {
			w.fail(holder, "writes")
			for _, i := range others {
				w.fail(i, "everything")
			}
		},
		"the others die, and the chunk gets a new version": func(w *failing, holder int, others []int) {
			w.cl.kills(w.ctx, w.t, others...)
			time.Sleep(10 * time.Second)
			w.fail(holder, "writes")
			w.tryWrite("/f0")
		},
		"the others are corrupt": func(w *failing, holder int, others []int) {
			w.corrupt("/f0", others)
			w.fail(holder, "writes")
		},
		"the others are known to be corrupt, and a client writes": func(w *failing, holder int, others []int) {
			spare := 6 - holder - others[0] - others[1]
			w.cl.kills(w.ctx, w.t, spare)
			w.fail(holder, "writes")
			time.Sleep(15 * time.Second)
			w.corrupt("/f0", others)
			for range 6 { // readers find the damage
				_, _ = w.cl.dial(w.ctx, w.t).ReadFile(w.ctx, "/f0")
				time.Sleep(time.Second)
			}
			w.tryWrite("/f0")
			w.cl.starts(w.ctx, w.t, spare)
		},
	} {
		for position := range 3 {
			t.Run(fmt.Sprintf("%s/replica %d", name, position), func(t *testing.T) {
				withFailingDisks(t, failingShape{servers: 4}, func(w *failing) {
					t := w.t
					w.store("/f", 1, 3)
					time.Sleep(time.Minute)
					var members []int
					for n := range 3 {
						members = append(members, member(w.ctx, t, w.cl, "/f0", n))
					}
					holder := members[position]
					spoilOthers(w, holder, slices.Delete(members, position, position+1))
					time.Sleep(10 * time.Minute)
					w.cl.kills(w.ctx, t, holder)
					w.wantContents()
				})
			})
		}
	}
}

// tryWrite writes the bytes that a file already has. The write may fail.
func (w *failing) tryWrite(path string) {
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	if f, err := w.c.OpenFile(ctx, path, os.O_RDWR, 0); err == nil {
		_, _ = f.WriteAt(w.files[path][:100], 0)
		_ = f.Close()
	}
}

// corrupt flips the same bit in a file's replicas on some chunkservers.
func (w *failing) corrupt(path string, servers []int) {
	w.t.Helper()
	k, err := w.c.Admin().Chunks(w.ctx, path)
	check(w.t, err)
	for _, i := range servers {
		f, err := w.disks[i].OpenFile(fmt.Sprintf("chunks/%02x/%s", uint8(k[0].Chunk), k[0].Chunk), os.O_RDWR, 0)
		check(w.t, err)
		b := make([]byte, 1)
		_, err = f.ReadAt(b, 10_000)
		check(w.t, err)
		b[0] ^= 1
		_, err = f.WriteAt(b, 10_000)
		check(w.t, errors.Join(err, f.Close()))
	}
}

// TestOnlyReplicaIsRescuedAcrossARestart ends the master at each step of copying a chunk's only
// replica from a failed disk. A copy that had joined its chunk used to stay out of use for good.
func TestOnlyReplicaIsRescuedAcrossARestart(t *testing.T) {
	for _, after := range []string{"chunk report processed", "replica copied"} {
		t.Run(after, func(t *testing.T) {
			withFailingDisks(t, failingShape{servers: 3}, func(w *failing) {
				t := w.t
				w.store("/f", 1, 1)
				time.Sleep(time.Minute)
				holder := member(w.ctx, t, w.cl, "/f0", 0)
				w.masterLog.stopAt(after)
				w.fail(holder, "writes")
				<-w.masterLog.reached
				killed := make(chan error)
				go func() { killed <- w.cl.KillMaster(w.ctx) }()
				time.Sleep(time.Second)
				close(w.masterLog.resume)
				check(t, <-killed)
				check(t, w.cl.StartMaster(w.ctx))
				time.Sleep(time.Minute)
				w.wantReplaced(holder)
				w.wantContents()
			})
		})
	}
}
