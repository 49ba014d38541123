package coder

import (
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/internal/replicatest"
	"dfs/master/repair"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestAllowedLoss(t *testing.T) {
	for name, prepare := range map[string]func(w *world){
		"no doubt":         nil,
		"a server is away": func(w *world) { w.stop(spareServer) },
		"a stray fragment": func(w *world) { w.coder.repairs.RecordStray(w.stripe, repair.Stray{Server: spareServer}) },
		"a former replica": func(w *world) { w.coder.repairs.RecordStray(w.id, repair.Stray{Server: spareServer}) },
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
