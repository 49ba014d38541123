package frontend

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
)

// The gateway fetched 8 MiB for a client that took a few bytes and hung up.
func TestDownloadCostsWhatItsClientTakes(t *testing.T) {
	file := make([]byte, 32*pieceBytes)
	eachMode(t, func(t *testing.T, scheduler *Scheduler, _ bool) {
		for _, off := range []int64{0, 70001, pieceBytes - 1} {
			for takes, most := range map[int]int64{4 << 10: 1 << 20, 400 << 10: 1 << 20, 1 << 20: 4 << 20, 2 << 20: 7 << 20} {
				var fetched atomic.Int64
				d, sent := newDownload(t, scheduler, file, off, &fetched), 0
				err := d.run(t.Context(), func(p []byte) error {
					synctest.Wait()
					if sent += len(p); sent > takes {
						return io.ErrClosedPipe
					}
					return nil
				})
				if d.leave(); err == nil || fetched.Load() > most {
					t.Errorf("fetched %d bytes for %d at %d: %v", fetched.Load(), takes, off, err)
				}
			}
		}
	})
}

func TestRoundTripsOfAWholeDownload(t *testing.T) {
	file := make([]byte, 128*pieceBytes)
	bubble.Test(t, func(t *testing.T) {
		for pieces, most := range map[int64]time.Duration{1: 1, 2: 1, 16: 4, 128: 11} {
			var reads atomic.Int64
			d, began := newDownload(t, NewScheduler(), file[:pieces*pieceBytes], 0, nil), time.Now()
			d.read = func(context.Context, []byte, int64) error {
				reads.Add(1)
				time.Sleep(time.Millisecond)
				return nil
			}
			err := d.run(t.Context(), func([]byte) error { return nil })
			if trips := time.Since(began) / time.Millisecond; err != nil || trips > most || reads.Load() != pieces {
				t.Errorf("%d pieces took %d reads and %d round trips: %v", pieces, reads.Load(), trips, err)
			}
		}
	})
}
