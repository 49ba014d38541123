package coder

import (
	"context"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestAllowedLoss(t *testing.T) {
	for name, prepare := range map[string]func(w *world){
		"no doubt":         nil,
		"a server is away": func(w *world) { w.stop(spareServer) },
		"a stray fragment": func(w *world) { w.coder.repairs.RecordStray(w.stripe, repairplan.Stray{Server: spareServer}) },
		"a former replica": func(w *world) { w.coder.repairs.RecordStray(w.id, repairplan.Stray{Server: spareServer}) },
		"an absent disk":   (*world).unmountDisk,
		"a failed disk": func(w *world) {
			w.Server(fragmentServers[0]).Set(func(p *replicatest.Profile) { p.Disk.Failed = true })
		},
	} {
		runCoded(t, name, func(w *world) {
			want := dfserr.ErrCorrupt
			if prepare != nil {
				prepare(w)
				want = dfserr.ErrTooFewReplicas
			}
			w.Hook("DecodeChunk", replicatest.Fail(dfserr.ErrCorrupt))
			w.expect(w.decode(), want)
			req, _ := w.Seen("DecodeChunk")[0].Request.(*dfsv1.DecodeChunkRequest)
			w.check(req.GetMaxLostBytes() > 0 == (prepare == nil) && len(req.GetGivenUp()) == 0, "the request is %v", req)
		})
	}
}

// losingBlocks makes a decode give up blocks, and calls meanwhile before it answers.
func losingBlocks(meanwhile func()) replicatest.Hook {
	return func(ctx context.Context, call *replicatest.Call) error {
		err := replicatest.After(meanwhile)(ctx, call)
		call.Reply = &dfsv1.DecodeChunkReply{LostBlocks: true}
		return err
	}
}

func TestDecodeRecordsLosses(t *testing.T) {
	runCoded(t, "of one replica", func(w *world) {
		w.hookDecodes(losingBlocks(func() {}), 2)
		w.Must(w.decode())
		w.check(w.repairs.Defects.Of(w.id, 1) == 0 && w.repairs.Defects.Of(w.id, 2) == repairer.DefectCorrupt, "the defects are wrong")
	})
}

func (w *world) unmountDisk() {
	w.Server(fragmentServers[0]).Registration().DisksPresent.Store(false)
	w.repairs.Defects.Update(w.stripe, fragmentServers[0], repairer.DefectMissing, 0)
}

func TestDiskLeavesDuringADecode(t *testing.T) {
	runCoded(t, "the stripe stays", func(w *world) {
		w.hookDecodes(losingBlocks(w.unmountDisk), 2)
		w.expect(w.decode(), dfserr.ErrTooFewReplicas)
		w.expectCoded(fragmentServers...)
	})
}
