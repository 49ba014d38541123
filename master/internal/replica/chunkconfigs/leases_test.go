package chunkconfigs

import (
	"context"
	"fmt"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func impostor(r *rig) {
	r.CheckCaller = func(context.Context, dfs.ServerID) error { return dfserr.ErrPermission }
}

func fileFenced(r *rig) {
	r.Apply(&dfsv1.Command{Op: &dfsv1.Command_FenceFile{FenceFile: &dfsv1.FenceFileCommand{Inode: uint64(r.record().Inode)}}})
}

func otherPrimary(r *rig) { r.SetReplicas(r.id, 2, 1, 3) }

func TestLeaseIsGranted(t *testing.T) {
	run(t, func(r *rig) {
		version := r.record().Version
		for _, first := range []bool{true, false} {
			reply, err := r.lease(true)
			r.Must(err)
			r.want("first", reply.GetFirst(), first)
			r.want("read-only", reply.GetReadOnly(), false)
			r.want("milliseconds", reply.GetLeaseMs(), r.WriteLease.Milliseconds())
			r.want("least replicas", reply.GetMinReplicas(), r.Settings().MinReplicas)
			r.want("version", reply.GetConfig().GetVersion(), version)
			r.want("proof", proofOf(reply.GetConfig()), "seal")
		}
		_, _, err := r.Fleet.Leases.Grant(r.id, r.record().Inode, version+1, 2)
		r.Must(err)
		r.wantErr(r.acquire(), dfserr.ErrStaleVersion)
	})
}

// An outcome is the error of a call after a step.
type outcome struct {
	prepare step
	err     error
}

func TestLeaseRefusals(t *testing.T) {
	each(t, map[string]outcome{
		"impostor":            {impostor, dfserr.ErrPermission},
		"deleted":             {deleted, dfserr.ErrNotExist},
		"coded":               {coded, dfserr.ErrNotPrimary},
		"stripe":              {asStripe, dfserr.ErrNotPrimary},
		"secondary":           {otherPrimary, dfserr.ErrNotPrimary},
		"no heartbeat stream": {func(r *rig) { r.Server(1).Disconnect() }, dfserr.ErrUnavailable},
		"fenced version":      {all(fileFenced, fail("Reconfigure", errInjected)), errInjected},
	}, func(r *rig, tc outcome) {
		r.do(tc.prepare)
		r.wantErr(r.acquire(), tc.err)
		r.want("leased", r.Fleet.Leases.BeingWritten(r.id), false)
	})
}

func TestLeaseOfAFencedFileHasANewVersion(t *testing.T) {
	run(t, func(r *rig) {
		old := r.record().Version
		r.do(fileFenced, leased)
		reply, err := r.lease(false)
		r.Must(err)
		r.want("newer", reply.GetConfig().GetVersion() > uint64(old), true)
		r.want("commits", len(r.Seen("Reconfigure")), 1)
	})
}

func TestChunkChangesWhileALeaseWaits(t *testing.T) {
	each(t, map[string]outcome{
		"renewed":         {renewed, nil},
		"another primary": {otherPrimary, dfserr.ErrNotPrimary},
		"deleted":         {deleted, dfserr.ErrNotExist},
	}, func(r *rig, tc outcome) {
		release := r.hold("Fence")
		r.Must(r.reconfigure(1, 2))
		r.wantErr(r.waitsFor(func() {
			r.do(tc.prepare)
			release()
		}, r.acquire), tc.err)
		r.want("leased", r.Fleet.Leases.BeingWritten(r.id), tc.err == nil)
	})
}

func TestWritesWaitForExcludedReplicas(t *testing.T) {
	each(t, map[string]func(*rig) error{"lease": (*rig).acquire, "activation": (*rig).activate}, func(r *rig, use func(*rig) error) {
		call := func() error { return use(r) }
		release := r.hold("Fence")
		r.Must(r.reconfigure(1, 2))
		r.wantErr(r.within(time.Millisecond, call), context.DeadlineExceeded)
		r.Must(r.waitsFor(release, call))

		// A new leader does not know whether server 3 was fenced.
		reconfigured := r.id
		r.newChunk()
		r.do(newTerm(1, 2, 4))
		r.Must(r.within(time.Millisecond, call)) // this chunk has never lost a replica
		r.newChunk()
		r.do(renewed)
		r.Must(r.within(time.Millisecond, call)) // this one is of the present term
		r.id = reconfigured
		r.Must(r.waitsFor(r.Server(3).Register, call))
	})
}

func TestUnused(t *testing.T) {
	run(t, func(r *rig) {
		for i, use := range []step{leased, renewed, deleted, newTerm()} {
			r.newChunk()
			r.want("unused at first", r.co.Unused(r.id), true)
			r.do(use)
			r.want(fmt.Sprint("unused after step ", i), r.co.Unused(r.id), false)
		}
	})
}

func TestReachable(t *testing.T) {
	run(t, func(r *rig) {
		r.do(coded, stop(1, 2, 3))
		r.want("coded", r.co.Reachable(r.id), true)
		r.want("one live replica", r.co.Reachable(r.AddChunk(1, 4)), true)
		r.newChunk()
		r.want("no live replica", r.co.Reachable(r.id), false)
		r.do(deleted)
		r.want("deleted", r.co.Reachable(r.id), true)
	})
}

func (r *rig) unsyncedConfigs(inode dfs.InodeID, first int64, count int) (ids []dfs.ChunkID) {
	v, err := r.Meta.View()
	r.Must(err)
	defer v.Close()
	n, _, err := v.Inode(inode)
	r.Must(err)
	configs, err := r.co.UnsyncedConfigs(v, inode, &n, first, count)
	r.Must(err)
	for _, config := range configs {
		ids = append(ids, dfs.ChunkID(config.GetChunk()))
	}
	return ids
}

func TestUnsyncedChunksOfAFile(t *testing.T) {
	run(t, func(r *rig) {
		r.want("of a closed file", len(r.unsyncedConfigs(r.record().Inode, 0, 9)), 0)
		ids := r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Chunks: 4, Open: true})
		inode := r.Record(ids[0]).Inode
		r.want("with an open tail", r.unsyncedConfigs(inode, 0, 9), ids[3:])
		for _, r.id = range ids[1:] {
			r.do(leased)
		}
		r.want("with leases", r.unsyncedConfigs(inode, 0, 9), ids[1:])
		r.want("a page of them", r.unsyncedConfigs(inode, 2, 1), ids[2:3])
		r.do(newTerm(2, 3, 4))
		r.want("before the primary has reported", r.unsyncedConfigs(inode, 0, 9), ids)
		r.want("a page of those", r.unsyncedConfigs(inode, 1, 2), ids[1:3])
		r.Server(1).Register()
		r.want("after its report", r.unsyncedConfigs(inode, 0, 9), ids[3:])
	})
}

// Unless a writer has opened its tail, the Raft log has all bytes of a file with a seed. A sync
// then need not wait for chunkservers, even if a new leader knows nothing of them.
func TestOnlySeedIsNotUnsynced(t *testing.T) {
	run(t, func(r *rig) {
		r.do(seeded, newTerm(2, 3, 4))
		v, err := r.Meta.View()
		r.Must(err)
		defer v.Close()
		n, err := v.GetInode(r.record().Inode)
		r.Must(err)
		for _, n.TailOpen = range []bool{true, false} {
			configs, err := r.co.UnsyncedConfigs(v, r.record().Inode, &n, 0, 9)
			r.Must(err)
			r.want("unsynced", len(configs) > 0, n.TailOpen)
		}
	})
}

func TestUnsyncedChunkLeavesItsFile(t *testing.T) {
	each(t, map[string]step{"deleted": deleted, "ownerless": ownerless}, func(r *rig, remove step) {
		inode := r.record().Inode
		r.do(leased)
		r.atView(1, func() error { return errInjected })
		r.want("with an unreadable record", r.co.Unsynced(inode), []dfs.ChunkID{r.id})
		r.do(remove)
		r.want("configurations", len(r.unsyncedConfigs(inode, 0, 9)), 0)
		r.want("chunks", len(r.co.Unsynced(inode)), 0)
	})
}
