package testcluster

import (
	"testing"
	"time"
)

// TestRecallFlushesBatchedWrites: a small write that is delayed for batching is sent at once when
// another client wants the file (docs/design/write-path.md).
func TestRecallFlushesBatchedWrites(t *testing.T) {
	for name, writes := range map[string]int{"nothing kept back": 1, "one kept back": 2} {
		t.Run(name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				f := w.openDelegated()
				time.Sleep(time.Second)
				for i := range writes {
					w.fill(f, '1', int64(i)*1000, 1000) // the first leaves at once
				}
				begun := time.Now()
				w.wantSize(w.b, 100_000)
				if took := time.Since(begun); took > 0 {
					t.Errorf("another's stat took %v", took)
				}
				w.must(f.Close())
			})
		})
	}
}
