package bubble

import (
	"sync"
	"testing"
	"time"
)

// TestDueTimers has many goroutines look at timers that are due, which crashes the race detector
// when synctest.Test runs it on two processors.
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
