package chunkio_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dfs/client/internal/chunkio"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestGather: write-back mutations are batched. The first is sent at once, and all are sent as soon
// as a caller waits.
func TestGather(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		var mu sync.Mutex
		var came []time.Duration // guarded by mu: since began
		var began time.Time      // guarded by mu
		b.Primary(b.chunk).OnWrite = func(context.Context, *dfsv1.WriteHeader) error {
			mu.Lock()
			defer mu.Unlock()
			came = append(came, time.Since(began))
			return nil
		}
		w := b.x.NewWriter(b.loc())
		var last *chunkio.Pending
		begin := func() {
			if last != nil {
				if _, err := last.Wait(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
			mu.Lock()
			defer mu.Unlock()
			began, came = time.Now(), nil
		}
		start := func(n int, gather bool) {
			t.Helper()
			for i := range n {
				m := write(int64(i)*10, []byte("0123456789"))
				m.Gather = gather
				p, err := w.Start(t.Context(), m)
				if err != nil {
					t.Fatal(err)
				}
				last = p
			}
		}
		arrived := func(what string, n int) []time.Duration {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if len(came) != n {
				t.Fatalf("%s: %d mutations have left, want %d", what, len(came), n)
			}
			return came
		}

		start(1, false) // opens the stream
		begin()
		start(5, true)
		arrived("at first", 1)
		time.Sleep(20 * time.Millisecond)
		if at := arrived("after a while", 5); at[1] != at[4] || at[4] > 10*time.Millisecond {
			t.Errorf("they left at %v", at)
		}
		if n := b.Primary(b.chunk).Frames.Load(); n != 3 {
			t.Errorf("%d frames, want 3", n)
		}

		begin()
		start(5, true)
		last.Hurry()
		arrived("once somebody waits", 5)

		begin()
		start(5, true)
		m := write(100, []byte("x"))
		p, err := w.Start(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		last = p
		arrived("with one that is waited for", 6)

		begin()
		start(64, true)
		arrived("when they are few", 1)
		m.Off, m.Data, m.Gather = 1000, write(0, []byte("x")).Data, true
		if last, err = w.Start(t.Context(), m); err != nil {
			t.Fatal(err)
		}
		arrived("when they are many", 65)

		// A mutation that overlaps a held one waits for it, which sends the batch.
		begin()
		start(2, true)
		arrived("at first", 1)
		start(2, true)
		last.Hurry()
		if at := arrived("with others over them", 4); at[3] != 0 {
			t.Errorf("with others over them they left at %v", at)
		}
	})
}
