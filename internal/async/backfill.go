package async

import (
	"context"
	"time"
)

const (
	// backfillRetry is the delay after a step has failed.
	backfillRetry = 5 * time.Second
	// maxBackfillPause bounds the pause between two steps. A step that took longer has mostly
	// waited for other work.
	maxBackfillPause = 20 * time.Millisecond
)

// Backfill calls step until it reports that no work is left, and returns an error only if ctx ends
// first. It pauses after each step for as long as that took, which leaves time for other work.
func Backfill(ctx context.Context, step func() (more bool, err error)) error {
	for {
		began := time.Now()
		more, err := step()
		pause := min(time.Since(began), maxBackfillPause)
		if err != nil {
			pause = backfillRetry
		} else if !more {
			return nil
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}
