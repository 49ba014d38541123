package chunkconfigs

import (
	"context"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// convert commits a command after which server 3 no longer answers for the chunk.
func (r *rig) convert() error {
	defer r.lock()()
	cmd := &dfsv1.ReconfigureCommand{Chunk: uint64(r.id), ExpectVersion: uint64(r.record().Version), Replicas: []uint64{1, 2}}
	return r.co.Convert(r.id, servers{3}, &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: cmd}})
}

func TestConvertFencesTheServersThatLeave(t *testing.T) {
	type test struct {
		prepare step
		err     error
		fenced  servers
	}
	excluded := func(r *rig) { r.want("exclusions before the commit", r.exclusions(), 1) }
	each(t, map[string]test{
		"committed":      {before("Reconfigure", excluded), nil, servers{3}},
		"committed late": {func(r *rig) { r.commitLate("Reconfigure") }, context.DeadlineExceeded, servers{3}},
		"refused":        {before("Reconfigure", renewed), dfserr.ErrStaleVersion, nil},
		"stopped server": {stop(3), nil, nil},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		r.wantErr(r.convert(), tc.err)
		r.want("fenced", r.called("Fence"), tc.fenced)
		r.want("exclusions", r.exclusions(), 0)
		r.wantTold("RecordStray")
	})
}

func TestCodedChunkIsFencedUnderItsVersion(t *testing.T) {
	run(t, func(r *rig) {
		r.do(coded)
		version := r.record().Version
		_, length, err := r.co.Fence(r.ctx, r.id)
		r.Must(err)
		r.want("length", length, replicatest.Length)
		release := r.hold("Fence")
		r.wantErr(r.within(time.Millisecond, r.retire), context.DeadlineExceeded)
		r.Must(r.waitsFor(release, r.retire))
		for _, s := range r.Servers() {
			r.want("fenced", s.Fenced(r.id), version)
		}

		const lastRead = 4 // that of the fragment servers
		r.atView(lastRead, func() error { return errInjected })
		r.wantErr(r.retire(), errInjected)
		r.atView(lastRead, func() error {
			r.do(deleted)
			return nil
		})
		r.Must(r.retire())
	})
}

func TestForgetCoded(t *testing.T) {
	run(t, func(r *rig) {
		forgotten := func() bool {
			r.co.ForgetCoded(r.id)
			return !r.Fleet.Leases.InUse(r.id)
		}
		r.do(leased)
		r.want("a replicated chunk is forgotten", forgotten(), false)
		r.do(coded)
		unlock := r.lock() // a decode may be ending
		r.want("a locked chunk is forgotten", forgotten(), false)
		unlock()
		r.want("a coded chunk is forgotten", forgotten(), true)
	})
}
