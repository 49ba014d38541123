package testcluster

import (
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
)

func TestSnapshotsFollowANarrowerCode(t *testing.T) {
	suite.Long(t)
	for name, c := range map[string]struct {
		snapshot, policy, kept string
		code                   client.Code
		coded                  int64
	}{
		"the same directory": {"/d1", "/d1", "/d1/.snapshot/s/f", client.Code{Data: 3, Parity: 2}, 1},
		"a snapshot above":   {"/", "/d1", "/.snapshot/s/d1/f", client.Code{}, 0},
		"a removed home":     {"/", "/", "/.snapshot/s/d1/f", client.Code{Data: 3, Parity: 2}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withCodedCluster(t, Config{Chunkservers: 6}, func(w *codedCluster) {
				f := w.coded()
				l := w.layout(f)
				w.must(second(w.c.CreateSnapshot(w.ctx, c.snapshot, "s")))
				if w.remove(f); c.policy == "/" {
					w.must(w.c.Remove(w.ctx, f.dir))
				}
				w.must(w.c.Mkdir(w.ctx, "/other", 0o777))
				w.must(w.c.Admin().SetPolicy(w.ctx, "/other", client.Policy{Code: client.Code{Data: 2, Parity: 2}}))
				time.Sleep(10 * time.Second)
				drain := func() error { return second(w.c.Admin().DrainChunkserver(w.ctx, l.id(0), client.DrainOptions{})) }
				if err := drain(); !isRefusal(err, `snapshot "s"`) {
					w.t.Errorf("the drain returns %v", err)
				}
				w.must(w.c.Admin().SetPolicy(w.ctx, c.policy, client.Policy{Code: c.code}))
				time.Sleep(10 * time.Second)
				w.must(drain())
				totals, err := w.c.Admin().Fsck(w.ctx, c.kept, client.FsckOptions{}, func(client.Finding) error { return nil })
				if w.must(err); totals.CodedChunks != c.coded {
					w.t.Errorf("the snapshot has %d coded chunks", totals.CodedChunks)
				}
				w.verify(c.kept, f.want)
				w.must(second(w.c.Restore(w.ctx, c.kept, "/back", client.RestoreOptions{})))
				back := &codedFile{path: "/back", want: f.want}
				w.must(w.overwrite(back, 0))
				w.verify(back.path, back.want)
				w.verify(c.kept, f.want)
			})
		})
	}
}
