package master

import (
	"sync/atomic"
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestReportOfMirrors(t *testing.T) {
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		const adopt, open, finish = dfsv1.MirrorStep_ADOPT, dfsv1.MirrorStep_OPEN, dfsv1.MirrorStep_FINISH
		steps := map[string][]dfsv1.MirrorStep_Kind{
			"/idle": {adopt}, "/stopped": {adopt, dfsv1.MirrorStep_STOP}, "/promoted": {adopt, open, finish, dfsv1.MirrorStep_PROMOTE},
		}
		w.place(0, "/idle/f", "/stopped/f", "/promoted/f")
		for dir, kinds := range steps {
			version := uint64(0)
			for _, kind := range kinds {
				r := &dfsv1.ChangeMirrorRequest{Header: w.header(), Ref: path(dir), Step: &dfsv1.MirrorStep{
					Kind: kind, Version: version, Source: &dfsv1.MirrorSource{}, MaxLagNs: int64(time.Hour), Target: 1, Reason: "why",
				}}
				first, err := w.client.ChangeMirror(w.ctx(), r)
				w.check(nil, err)
				version = first.GetMirror().GetRecord().GetVersion()
				if again, err := w.client.ChangeMirror(w.ctx(), r); again.GetIndex() != first.GetIndex() {
					t.Errorf("a repeated %v: %v, %v", kind, again, err)
				}
			}
		}
		if r := w.report().GetMirrors(); r.GetCopies() != 2 || r.GetStopped() != 1 || r.GetLagging()+r.GetOldSnapshots() != 0 {
			t.Errorf("at first: %v", r)
		}
		w.check(nil, w.m.Close())
		ahead.Store(int64(8 * 24 * time.Hour))
		w.start()
		w.open()
		if r := w.report().GetMirrors(); r.GetStopped() != 1 || r.GetLagging() != 1 || len(r.GetOldPaths()) != 1 {
			t.Errorf("after a week: %v", r)
		}
	}, lastingSessions, func(c *Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
}
