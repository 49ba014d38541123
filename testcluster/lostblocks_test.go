package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests that a block of which no intact copy is left costs only that block.

const badBlock = 5 * dfs.BlockSize

// spoil flips a bit of the block at off in some replicas of a file.
func (w *codedCluster) spoil(f *codedFile, off int64, replicas ...int) {
	for _, i := range replicas {
		w.damage(f, w.layout(f), i, off)
	}
}

// wantLost checks that the reads of some blocks, in ascending order, fail soon, and that all other
// bytes of a file are right.
func (w *codedCluster) wantLost(f *codedFile, blocks ...int64) {
	w.t.Helper()
	file, err := w.c.Open(w.ctx, f.path)
	w.must(err)
	defer file.Close()
	from := int64(0)
	for i, off := range append(blocks, int64(len(f.want))) {
		got := make([]byte, off-from)
		if _, err := file.ReadAt(got, from); err != nil || !bytes.Equal(got, f.want[from:off]) {
			w.t.Fatalf("the bytes from %d to %d are wrong, or %v", from, off, err)
		}
		if from = off + dfs.BlockSize; i < len(blocks) {
			began := time.Now()
			if _, err := file.ReadAt(make([]byte, 10), off); !errors.Is(err, client.ErrCorrupt) || time.Since(began) > time.Second {
				w.t.Errorf("the read of the lost block at %d returns after %v: %v", off, time.Since(began), err)
			}
		}
	}
}

func (w *codedCluster) drainMember(f *codedFile, l chunkLayout, member int) {
	w.t.Helper()
	w.must(second(w.c.Admin().DrainChunkserver(w.ctx, l.id(member), client.DrainOptions{})))
	eventually(w.t, 5*time.Minute, "the end of the drain", func() bool { return !slices.Contains(w.layout(f).servers, l.servers[member]) })
}

// healByOverwriting checks that fsck reports a file until its lost blocks are written again.
func (w *codedCluster) healByOverwriting(f *codedFile, blocks ...int64) {
	w.t.Helper()
	totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
	if w.must(err); totals.CorruptChunks != 1 {
		w.t.Errorf("fsck counts %d corrupt chunks", totals.CorruptChunks)
	}
	for _, off := range blocks {
		w.must(w.overwrite(f, int(off)))
	}
	w.await("whole replicas", w.checkRepaired)
	w.verify(f.path, f.want)
}

// withDamagedStripe runs a scenario on a chunk with the code 2+1. Its first fragment has a bad
// block, and the server of the second has just stopped.
func withDamagedStripe(t *testing.T, name string, scenario func(w *codedCluster, f *codedFile, l chunkLayout, lost []int64)) {
	t.Run(name, func(t *testing.T) {
		withCodedCluster(t, Config{Chunkservers: 5, Certificates: true}, func(w *codedCluster) {
			w.policy = client.Policy{Code: client.Code{Data: 2, Parity: 1}, LessRedundancy: true}
			f := w.coded()
			w.settle()
			l := w.layout(f)
			w.damage(f, l, 0, badBlock)
			w.cl.kills(w.ctx, w.t, l.servers[1])
			scenario(w, f, l, []int64{badBlock, l.GetStripe().GetFragmentBytes() + badBlock})
		})
	})
}

func TestBadBlockDuringARebuild(t *testing.T) {
	suite.Long(t)
	newDisk := func(w *codedCluster, server int) {
		w.cl.disks[server] = vfstest.NewCrashable()
		w.cl.starts(w.ctx, w.t, server)
	}
	withDamagedStripe(t, "reads and writes", func(w *codedCluster, f *codedFile, l chunkLayout, lost []int64) {
		newDisk(w, l.servers[1])
		w.wantLost(f, lost...)
		w.must(w.overwrite(f, len(f.want)-10))
		f.want = f.want[:dfs.MiB]
		w.must(w.c.Truncate(w.ctx, f.path, dfs.MiB))
		w.wantLost(f, lost...)
		w.healByOverwriting(f, lost...)
	})
	withDamagedStripe(t, "redundancy returns", func(w *codedCluster, f *codedFile, l chunkLayout, lost []int64) {
		newDisk(w, l.servers[1])
		eventually(w.t, time.Minute, "replicas", func() bool { return w.layout(f).GetStripe() == nil })
		w.drainMember(f, w.layout(f), 0)
		w.cl.kills(w.ctx, w.t, w.layout(f).pick(0, 1)...)
		time.Sleep(time.Minute)
		w.wantLost(f, lost...)
	})
	withDamagedStripe(t, "the dead server returns", func(w *codedCluster, f *codedFile, l chunkLayout, _ []int64) {
		time.Sleep(2 * codedDeadAfter)
		w.drainMember(f, l, 2)
		w.cl.starts(w.ctx, w.t, l.servers[1])
		w.settle()
	})
	withDamagedStripe(t, "the dead server is replaced", func(w *codedCluster, _ *codedFile, l chunkLayout, _ []int64) {
		time.Sleep(2 * codedDeadAfter)
		text, err := w.c.Admin().CreateJoinToken(w.ctx, client.TokenOptions{Role: string(auth.Chunkserver), Life: time.Hour, Joins: 1})
		w.must(err)
		token, err := auth.ParseToken(text)
		w.must(err)
		key, err := join.KeptKey(filepath.Join(w.cl.cfg.Dir, "successor.key"))
		w.must(err)
		_, _, err = key.Replace(w.ctx, w.cl.network(ChunkserverHost(l.servers[1])), w.cl.Masters(), token, l.id(1).String())
		w.must(err)
	})
	withDamagedStripe(t, "the loss is accepted", func(w *codedCluster, f *codedFile, _ chunkLayout, lost []int64) {
		time.Sleep(2 * codedDeadAfter)
		for _, plan := range []bool{true, false} {
			got, err := w.c.Admin().RevertFile(w.ctx, f.path, client.RevertOptions{DryRun: plan})
			if coded := w.layout(f).GetStripe() != nil; err != nil || len(got) != 1 || coded != plan {
				w.t.Fatalf("plan %t: the revert returns %+v and %v, and the chunk is coded: %t", plan, got, err, coded)
			}
		}
		w.wantLost(f, lost...)
	})
}

// The server that has just stopped has what it takes to reconstruct the bad block.
func TestRevertOfAStripeWaitsForAServer(t *testing.T) {
	suite.Long(t)
	withDamagedStripe(t, "it returns", func(w *codedCluster, f *codedFile, l chunkLayout, lost []int64) {
		file, err := w.c.Open(w.ctx, f.path)
		w.must(err)
		defer file.Close()
		brief, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := file.WithContext(brief).ReadAt(make([]byte, 10), lost[0]); err == nil {
			w.t.Fatal("the bad block can be read")
		}
		time.Sleep(3 * time.Second) // the server reports what the read has found
		for _, plan := range []bool{true, false} {
			if _, err := w.c.Admin().RevertFile(w.ctx, f.path, client.RevertOptions{DryRun: plan}); !isRefusal(err, "Start it again") {
				w.t.Errorf("plan %t: the revert returns %v", plan, err)
			}
		}
		w.cl.starts(w.ctx, w.t, l.servers[1])
		w.settle()
	})
}

// Each replica has a bad block of its own too, which the drains must not lose.
func TestDrainOfCorruptReplicas(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{Chunkservers: 6}, func(w *codedCluster) {
		f := w.create(100_000)
		l := w.layout(f)
		for i := range 3 {
			w.spoil(f, badBlock, i)
			w.spoil(f, int64(10+i)*dfs.BlockSize, i, (i+1)%3)
		}
		for i := range 3 {
			w.drainMember(f, l, i)
		}
		w.wantLost(f, badBlock)
		w.healByOverwriting(f, badBlock)
	})
}

func TestLastReplicaHasABadBlock(t *testing.T) {
	suite.Long(t)
	for _, back := range []bool{false, true} {
		t.Run(fmt.Sprint("another returns: ", back), func(t *testing.T) {
			withCodedCluster(t, Config{Chunkservers: 5}, func(w *codedCluster) {
				f := w.create(100_000)
				l := w.layout(f)
				w.spoil(f, badBlock, 2)
				w.cl.kills(w.ctx, w.t, l.pick(0, 1)...)
				time.Sleep(time.Minute)
				w.must(w.overwrite(f, 50_000))
				w.cl.kills(w.ctx, w.t, l.servers[2])
				time.Sleep(2 * codedDeadAfter)
				w.wantLost(f, badBlock)
				if back {
					w.cl.starts(w.ctx, w.t, l.servers[0])
					time.Sleep(time.Minute)
					w.verify(f.path, f.want)
				}
			})
		})
	}
}

func TestGiveUpCorruptChunk(t *testing.T) {
	withCodedCluster(t, Config{Chunkservers: 3}, func(w *codedCluster) {
		f := w.create(100_000)
		l := w.layout(f)
		w.must(second(w.c.CreateSnapshot(w.ctx, f.dir, "s")))
		w.remove(f)
		time.Sleep(5 * time.Second)
		giveUp := func() error { return second(w.c.Admin().GiveUpChunk(w.ctx, l.log, client.GiveUpOptions{})) }
		for i := range 3 {
			w.damage(f, l, i, int64(i)*dfs.BlockSize)
		}
		if err := giveUp(); !errors.Is(err, client.ErrRefused) {
			w.t.Fatalf("give up a chunk that can be repaired: %v", err)
		}
		w.verify(f.dir+"/.snapshot/s/f", f.want)
		time.Sleep(2 * time.Second) // the servers report what they have found
		w.await("the repair", w.checkRepaired)
		for i := range 3 {
			w.damage(f, l, i, badBlock)
		}
		w.must(giveUp())
		w.await("a healthy cluster", w.checkRepaired)
	})
}

// Salvaged copies must not pass for whole after restarts, or the leader would delete the returning
// replica, which alone has the block.
func TestLostBlocksAreKnownAfterRestarts(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{Chunkservers: 5}, func(w *codedCluster) {
		f := w.create(100_000)
		l := w.layout(f)
		w.spoil(f, badBlock, 2)
		w.cl.kills(w.ctx, w.t, l.pick(0, 1)...)
		time.Sleep(time.Minute)
		salvaged := append(w.outside(l), l.servers[2])
		w.cutPower(salvaged...)
		w.must(w.cl.startMaster(w.ctx, w.killLeader(false)))
		w.cl.starts(w.ctx, w.t, salvaged...)
		time.Sleep(time.Minute)
		w.cl.starts(w.ctx, w.t, l.servers[0])
		time.Sleep(time.Minute)
		w.verify(f.path, f.want)
	})
}
