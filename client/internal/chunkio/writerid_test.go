package chunkio_test

import (
	"context"
	"testing"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func mustAppend(t *testing.T, w *chunkio.Writer) chunkio.Result {
	t.Helper()
	res, err := w.Do(t.Context(), appendOf([]byte("line")))
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// Each open of a file had a new writer id, which the logs remembered for good.
func TestWritersTakeTurnsWithOneID(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		earlier, later := b.x.NewWriter(b.loc()), b.x.NewWriter(b.loc())
		first := mustAppend(t, earlier).Ack
		mustAppend(t, b.x.NewWriter(location(b.Config(b.NewChunk(dfs.MiB)))))
		second := mustAppend(t, earlier).Ack
		if second.Writer != first.Writer || second.Request != first.Request+1 {
			t.Errorf("one Writer has sent %+v and then %+v", first, second)
		}
		if third := mustAppend(t, later).Ack; third.Writer != first.Writer || third.Request < second.Request+dfs.WriterWindow {
			t.Errorf("the next Writer has sent %+v after %+v", third, second)
		}
		// The replicas would refuse the next number of the earlier Writer as too old.
		if fourth := mustAppend(t, earlier).Ack; fourth.Writer == first.Writer {
			t.Errorf("the earlier Writer has come back with %+v", fourth)
		}
	})
}

// The replicas must not forget a request that may still be sent again.
func TestBusyWriterKeepsTheID(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		release := make(chan struct{})
		b.Primary(b.chunk).OnWrite = func(context.Context, *dfsv1.WriteHeader) error {
			<-release
			return nil
		}
		var started []*chunkio.Pending
		for range 2 {
			p, err := b.x.NewWriter(b.loc()).Start(t.Context(), appendOf([]byte("line")))
			if err != nil {
				t.Fatal(err)
			}
			started = append(started, p)
		}
		close(release)
		ids := map[uint64]bool{}
		for _, p := range started {
			res, err := p.Wait(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			ids[res.Ack.Writer] = true
		}
		if len(ids) != 2 {
			t.Error("two busy Writers have the same id")
		}
	})
}
