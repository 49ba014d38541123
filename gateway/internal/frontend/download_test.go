package frontend

import (
	"bytes"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/async"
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

// Downloads that waited for a stopped chunkserver kept their slots, so their user could read no
// other file.
func TestStuckDownloadsLeaveTheirSlots(t *testing.T) {
	const stuckAt = 2 * pieceBytes
	file := content(4 * pieceBytes)
	for name, off := range map[string]int64{"from the start": stuckAt, "halfway": 5} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, func(t *testing.T, scheduler *Scheduler, _ bool) {
				back, waiting := make(chan struct{}), new(atomic.Int64)
				var all sync.WaitGroup
				for range 2 * scheduler.streams.userSlots {
					d := newDownload(t, scheduler, file, off, new(atomic.Int64))
					d.stalled = func() bool { return waiting.Load() > 0 }
					d.read = func(ctx context.Context, p []byte, at int64) error {
						if at >= stuckAt {
							waiting.Add(1)
							defer waiting.Add(-1)
							if _, err := async.WaitFor(ctx, back, time.Hour); err != nil {
								return err
							}
						}
						copy(p, file[at:])
						return nil
					}
					all.Go(func() {
						defer d.leave()
						var got []byte
						err := d.run(t.Context(), func(p []byte) error {
							got = append(got, p...)
							return nil
						})
						if err != nil || !bytes.Equal(got, file[off:]) {
							t.Errorf("a download that has waited got %d bytes: %v", len(got), err)
						}
					})
				}
				time.Sleep(time.Minute)
				if n := scheduler.Counts().Active; n > 0 {
					t.Errorf("%d stuck downloads have a slot", n)
				}
				close(back)
				all.Wait()
			})
		})
	}
}
