package unsynced

import (
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// writtenSeq is the mutation that a rig's writer records. The logs end at mutation 1.
const writtenSeq = 3

// A rig is a Tracker without its loops, and an open file with one chunk on three servers.
type rig struct {
	*replicatest.Cluster
	t       *testing.T
	tracker *Tracker
	id      dfs.ChunkID
}

func run(t *testing.T, test func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		c := replicatest.New(t)
		repairs := repairer.New(c.Env)
		tracker, err := New(c.Env, chunkconfigs.New(c.Env, repairs, repairs.Defects), repairs)
		c.Must(err)
		c.Notify(replicatest.Events{Applied: tracker.Changed})
		c.AddServers(3)
		test(&rig{Cluster: c, t: t, tracker: tracker})
	})
}

// write creates the file, and records writes that its logs lack.
func (r *rig) write() {
	r.id = r.AddFile(replicatest.File{Servers: []dfs.ServerID{1, 2, 3}, Unborn: true})[0]
	record := r.Record(r.id)
	for _, s := range r.Servers() {
		s.Put(r.id, replicatest.Valid(record.Version, replicatest.Length))
	}
	r.Apply(&dfsv1.Command{Header: replicatest.AsRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
		Inode: uint64(record.Inode), Counts: []*dfsv1.HoleCount{{
			Chunk: uint64(r.id), Version: uint64(record.Version), Seq: writtenSeq, ChunkLength: replicatest.Length,
		}},
	}}})
}

func (r *rig) event(e *dfsv1.ServerEventCommand) {
	r.Apply(&dfsv1.Command{Op: &dfsv1.Command_ServerEvent{ServerEvent: e}})
}

func (r *rig) failPower() {
	for _, s := range r.Servers() {
		r.event(&dfsv1.ServerEventCommand{Server: uint64(s.ID), PowerFailed: true})
	}
}

// wantRecovery recovers the chunk, and checks the outcome and the mutation that is still required.
func (r *rig) wantRecovery(want outcome, required dfs.Seq) {
	r.t.Helper()
	got, err := r.tracker.recoverChunk(r.t.Context(), r.Record(r.id).Inode, r.id)
	if seq := r.Record(r.id).RequiredSeq; got != want || seq != required {
		r.t.Errorf("the outcome is %d with mutation %d, want %d with %d; error %v", got, seq, want, required, err)
	}
}

func TestPowerFailureExcusesNoReplacedDisk(t *testing.T) {
	run(t, func(r *rig) {
		r.write()
		r.failPower()
		r.Server(3).Put(r.id, nil)
		r.event(&dfsv1.ServerEventCommand{Server: 3, DisksChanged: true})
		r.wantRecovery(damaged, writtenSeq)
	})
}

func TestPowerFailureExcusesNoDamagedLog(t *testing.T) {
	for name, damage := range map[string]func(*dfsv1.ReplicaState){
		"unusable":    func(log *dfsv1.ReplicaState) { log.Unusable = true },
		"stale disk":  func(log *dfsv1.ReplicaState) { log.Old = true },
		"failed disk": func(log *dfsv1.ReplicaState) { log.DiskFailed = true },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.write()
				r.failPower()
				r.Server(3).Edit(r.id, damage)
				r.wantRecovery(damaged, writtenSeq)
			})
		})
	}
}

func TestEarlierPowerFailureExcusesNothing(t *testing.T) {
	run(t, func(r *rig) {
		r.failPower()
		r.write()
		r.wantRecovery(damaged, writtenSeq)
	})
}

func TestLaterPowerFailureExcusesNothing(t *testing.T) {
	run(t, func(r *rig) {
		r.write()
		r.wantRecovery(damaged, writtenSeq)
		r.failPower()
		r.wantRecovery(damaged, writtenSeq)
	})
}

// A writer that has kept its power may add to the logs until they are fenced.
func TestRecoveryKeepsAWriteBeforeItsFence(t *testing.T) {
	run(t, func(r *rig) {
		r.write()
		r.failPower()
		for _, s := range r.Servers() {
			s.Hook("Fence", replicatest.Before(func() { s.Edit(r.id, func(log *dfsv1.ReplicaState) { log.Seq = 2 }) }))
		}
		r.wantRecovery(lostToPower, 2)
	})
}

// Two servers that are back may continue without a third that stays away. A refused one only needs
// an upgrade, and may have all writes.
func TestNoLossIsAcceptedWithoutARefusedServer(t *testing.T) {
	for _, refused := range []bool{false, true} {
		run(t, func(r *rig) {
			r.write()
			third := r.Server(3)
			third.Stop()
			for _, id := range []uint64{1, 2} {
				r.event(&dfsv1.ServerEventCommand{Server: id, PowerFailed: true})
			}
			if refused {
				r.Fleet.Refused(third.Hello(), "too old")
			}
			r.Sleep(time.Hour)
			if refused {
				r.wantRecovery(absent, writtenSeq)
			} else {
				r.wantRecovery(lostToPower, 1)
			}
		})
	}
}
