package chunkserver

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestMemoryIsSharedFairly has streams acquire frames until all of them block. They hold about
// equal shares, and memory is left for another stream.
func TestMemoryIsSharedFairly(t *testing.T) {
	const frame = 10
	for _, streams := range []int{1, 2, 3, 10, 40} {
		m := newMemory(2000) // 100 frames of clients
		var all []*window
		for range streams {
			all = append(all, m.window(fromClients, 1<<30))
		}
		for got := true; got; {
			got = false
			for _, w := range all {
				got = w.wants == 0 && w.enter(frame) || got
			}
		}
		p := &m.pools[fromClients]
		share := p.limit / int64(streams+1)
		for _, w := range all {
			if w.used < share-2*frame || w.used > share+2*frame {
				t.Errorf("%d streams: one has %d bytes, want about %d", streams, w.used, share)
			}
		}
		if !m.window(fromClients, frame).enter(frame) {
			t.Errorf("%d streams with %d bytes keep another one out", streams, p.used)
		}
		if !m.window(1, frame).enter(frame) || !m.window(0, frame).enter(frame) {
			t.Errorf("%d streams of clients keep a predecessor out", streams)
		}
	}
}

// TestMemoryIsBounded has many streams acquire and release frames of all sizes, in any order. The
// limits always hold, no stream waits for ever, and no memory leaks.
func TestMemoryIsBounded(t *testing.T) {
	suite.Long(t)
	for seed := range suite.SeedRange(t, 20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		m := newMemory(1000)
		type stream struct {
			*window
			held []int64
			next int64 // in acquire
			left int
		}
		var all []*stream
		for i := range 300 {
			class := fromClients
			if i%3 == 0 {
				class = rng.IntN(3)
			}
			all = append(all, &stream{window: m.window(class, 200), left: 20})
		}
		steps := 0
		for busy := true; busy; steps++ {
			busy = false
			for _, i := range rng.Perm(len(all)) {
				s := all[i]
				if s.next > 0 && s.wants == 0 {
					<-s.granted
					s.held, s.next = append(s.held, s.next), 0
				}
				if n := len(s.held); n > 0 && rng.IntN(2) == 0 {
					s.release(s.held[n-1])
					s.held = s.held[:n-1]
				}
				if s.next == 0 && s.left > 0 {
					s.left--
					n := 1 + rng.Int64N(60)
					if s.enter(n) {
						s.held = append(s.held, n)
					} else {
						s.next = n
					}
				}
				busy = busy || s.left > 0 || s.next > 0 || len(s.held) > 0
			}
			for class := range m.pools {
				if p := &m.pools[class]; p.used > max(p.limit, 60) {
					t.Fatalf("seed %d: %d bytes of class %d, the limit is %d", seed, p.used, class, p.limit)
				}
			}
			if steps > 100_000 {
				t.Fatalf("seed %d: some wait for ever", seed)
			}
		}
		for class := range m.pools {
			if p := &m.pools[class]; p.used != 0 || len(p.waiting) != 0 {
				t.Errorf("seed %d: %d bytes of class %d remain, %d streams wait", seed, p.used, class, len(p.waiting))
			}
		}
	}
}

// TestManyClients has far more clients write than there is memory for, while one chunk in three is
// stalled. A server's buffered frames never exceed the limit.
func TestManyClients(t *testing.T) {
	suite.Long(t)
	const limit, clients = 16 * dfs.MiB, 60
	inBubble(t, 3, func(c *Config) { c.FrameMemory = limit }, func(w *world) {
		most := make([]int64, len(w.nodes))
		for i, nd := range w.nodes {
			m := nd.srv().memory
			nd.disk.SetFaults(func(vfstest.Op) *vfstest.Fault {
				m.mu.Lock()
				defer m.mu.Unlock()
				used := int64(0)
				for class := range m.pools {
					used += m.pools[class].used
				}
				most[i] = max(most[i], used)
				return nil
			})
		}
		for i := 0; i < clients; i += 3 {
			c, err := w.nodes[1].srv().chunks.acquire(ringChunk + dfs.ChunkID(i))
			if err != nil {
				t.Fatal(err)
			}
			if err := c.lock(w.ctx); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(3*time.Second, func() {
				c.unlock()
				w.nodes[1].srv().chunks.release(c)
			})
		}
		if err := w.ring(clients/3, 2); err != nil {
			t.Error(err)
		}
		synctest.Wait() // the last frames are acknowledged before they are released
		for i, nd := range w.nodes {
			nd.disk.SetFaults(nil)
			if most[i] > limit || most[i] < limit/4 {
				t.Errorf("%s had up to %d bytes of frames in memory, the limit is %d", nd.host, most[i], limit)
			}
			m := nd.srv().memory
			m.mu.Lock()
			for class := range m.pools {
				if used := m.pools[class].used; used != 0 {
					t.Errorf("%s: %d bytes of class %d remain", nd.host, used, class)
				}
			}
			m.mu.Unlock()
		}
		w.master.mu.Lock()
		defer w.master.mu.Unlock()
		if f := w.master.failures; len(f) > 0 {
			t.Errorf("reports: %v", f)
		}
	})
}
