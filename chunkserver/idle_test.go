package chunkserver

import (
	"testing"
	"time"
)

// leases returns how many leases have been granted.
func (m *fakeMaster) leases() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.grants
}

// TestReadOfIdleChunk: reads at any replica do not activate an idle chunk. Writes do, and every
// replica then returns them.
func TestReadOfIdleChunk(t *testing.T) {
	tune := func(c *Config) { c.IdleRelease = 5 * time.Second }
	inBubble(t, 3, tune, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		wr := w.writer(w.nodes[0])
		for request := range uint64(4) {
			want := text(int(request), 5000)
			if _, err := wr.put(0, want, 1, request+1); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second) // the lease is released
			before := w.master.leases()
			for _, forgotten := range []bool{false, true} {
				for _, nd := range w.nodes {
					if forgotten {
						nd.srv().chunks.evict(time.Now().Add(2 * time.Hour))
					}
					w.mustRead(nd, v, 0, want)
				}
			}
			if got := w.master.leases(); got != before {
				t.Errorf("write %d: reading has taken %d leases", request, got-before)
			}
		}
	})
}

// TestReadAfterStart: a process that has just started does not know whether it has all of a chunk,
// and asks.
func TestReadAfterStart(t *testing.T) {
	tune := func(c *Config) { c.IdleRelease = 5 * time.Second }
	inBubble(t, 3, tune, func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		wr := w.writer(w.nodes[0])
		for request := range uint64(3) {
			if _, err := wr.put(int64(request)*1000, text(1, 1000), 1, request+1); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second)
		nd := w.nodes[2]
		w.kill(nd)
		w.boot(nd)
		time.Sleep(testInterval + time.Second)
		before := w.master.leases()
		w.mustRead(nd, v, 2000, text(1, 1000))
		if w.master.leases() == before {
			t.Error("it answered without asking the primary")
		}
	})
}
