package chunkserver

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// A deposed leader's record may arrive after that of its successor, and lack a revocation.
func TestLateAccessRecordReplacesNoNewerOne(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		conn, err := w.pool.Get(w.nodes[0].srv().Addr())
		if err != nil {
			w.t.Fatal(err)
		}
		records := dfsv1.NewAccessRecordsClient(conn)
		for _, step := range []struct{ sent, want uint64 }{{7, 7}, {5, 7}, {9, 9}} {
			if _, err := records.StoreAccess(w.ctx, &dfsv1.SealedAccess{Index: step.sent, Sealed: text(int(step.sent), 10)}); err != nil {
				w.t.Fatal(err)
			}
			got, err := records.LoadAccess(w.ctx, &dfsv1.LoadAccessRequest{})
			if err != nil || got.GetIndex() != step.want || string(got.GetSealed()) != string(text(int(step.want), 10)) {
				w.t.Errorf("after the record of index %d, the server has %v instead of index %d: %v", step.sent, got, step.want, err)
			}
		}
	})
}
