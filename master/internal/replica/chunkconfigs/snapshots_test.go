package chunkconfigs

import (
	"testing"

	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// timeSet replaces the chunk by that of an open file whose time a program has set.
func timeSet(r *rig) {
	r.id = r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Open: true})[0]
	r.Apply(&dfsv1.Command{Header: replicatest.AsRoot(), WatchesWrites: true, Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{
		Ref: &dfsv1.Ref{Inode: uint64(r.record().Inode)}, MtimeNow: true,
	}}})
}

func (r *rig) wantReadOnly(forWrite, want bool) {
	r.t.Helper()
	reply, err := r.lease(forWrite)
	r.Must(err)
	r.want("read-only", reply.GetReadOnly(), want)
	r.want("the lease's version", reply.GetConfig().GetVersion(), r.record().Version)
}

func TestLeaseIsReadOnlyUntilAWrite(t *testing.T) {
	each(t, map[string]step{"snapshot": inSnapshot, "encode": beingCoded, "set time": timeSet}, func(r *rig, hold step) {
		r.do(hold, fail("Keep", errInjected))
		r.wantReadOnly(false, true)
		r.wantErr(r.acquire(), errInjected)
		r.Hook("Keep", nil)
		r.wantReadOnly(true, false)
		r.wantReadOnly(false, false)
	})
}

func TestOwnerlessChunkStaysReadOnly(t *testing.T) {
	run(t, func(r *rig) {
		r.do(inSnapshot, before("Keep", deleted))
		r.wantReadOnly(true, true)
		r.want("attempts to make it writable", len(r.Seen("Keep")), 1)
	})
}

// A writable lease for the old version would let the primary overwrite the snapshot's bytes.
func TestPinAtEachStepOfALease(t *testing.T) {
	run(t, func(r *rig) {
		var reply *dfsv1.AcquireLeaseReply
		r.atEachView(nil, func() error {
			r.Pin(r.id)
			return nil
		}, func() (err error) {
			reply, err = r.lease(true)
			return err
		}, func(err error) {
			r.Must(err)
			r.want("pins", reply.GetConfig().GetPins(), r.record().Pins)
		})
	})
}
