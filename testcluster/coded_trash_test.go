package testcluster

import (
	"testing"
	"time"

	"dfs/client"
)

// Coded data in a trash used to keep its code, and blocked a drain until it was deleted.
func TestTrashGivesUpACodeThatNoPolicyHas(t *testing.T) {
	withCodedCluster(t, Config{Chunkservers: 6}, func(w *codedCluster) {
		const trash = "/user/ann/.Trash/Current"
		f := w.coded()
		server := w.layout(f).id(0)
		drain := func() error { return second(w.c.Admin().DrainChunkserver(w.ctx, server, client.DrainOptions{})) }
		w.must(w.c.MkdirAll(w.ctx, trash, 0o777))
		w.must(w.c.Rename(w.ctx, f.path, trash+"/f"))
		w.must(w.c.WriteFile(w.ctx, trash+"/replicated", f.want, 0o644))
		w.must(w.c.Admin().SetPolicy(w.ctx, f.dir, client.Policy{Code: client.Code{Data: 4, Parity: 2}}))
		narrow := client.Policy{Code: client.Code{Data: 3, Parity: 2}}
		w.must(w.c.Admin().SetPolicy(w.ctx, "/", narrow))
		time.Sleep(30 * time.Second)
		if err := drain(); !isRefusal(err, trash+"/f") {
			w.t.Errorf("while a policy has the code, the drain returns %v", err)
		}
		w.must(w.c.Admin().SetPolicy(w.ctx, f.dir, narrow))
		time.Sleep(30 * time.Second)
		w.must(drain())
		totals, err := w.c.Admin().Fsck(w.ctx, trash, client.FsckOptions{}, func(client.Finding) error { return nil })
		if w.must(err); totals.CodedChunks != 1 {
			w.t.Errorf("the trash has %d coded chunks, want 1", totals.CodedChunks)
		}
		w.verify(trash+"/f", f.want)
	})
}
