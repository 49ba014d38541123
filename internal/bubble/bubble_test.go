package bubble

import (
	"sync"
	"testing"
	"time"
)

// TestDueTimers has many goroutines check expired timers, which crashes the race detector if
// synctest.Test runs on two processors.
func TestDueTimers(t *testing.T) {
	Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 2000 {
					select {
					case <-time.NewTimer(0).C:
					default:
						t.Error("a timer that is due has not fired")
					}
				}
			})
		}
		wg.Wait()
	})
}
