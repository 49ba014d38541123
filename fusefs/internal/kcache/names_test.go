package kcache

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func always() bool { return true }

// A rename on this mount gets the lock before the notification, and carries the validity over.
func TestNameMovesWhileItIsForgotten(t *testing.T) {
	from, to := Location{1, "from"}, Location{2, "to"}
	var n *NameTracker
	var notified []Location
	n = NewNameTracker(func(p Location) error {
		if notified = append(notified, p); p == from {
			n.Moved(from, to, false)
		}
		return nil
	}, boottime.New(nil))
	n.Grant(from, 7, true, always)
	n.ForgetName(7)
	if !slices.Equal(notified, []Location{from, to}) || len(n.Named())+len(n.at) > 0 {
		t.Errorf("notified of %v; left: %v, %v", notified, n.Named(), n.at)
	}
}

func TestNameThatCannotBeForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := NewNameTracker(func(Location) error { return errors.New("no guard") }, boottime.New(nil))
		n.Grant(Location{1, "d"}, 7, true, always)
		n.ForgetName(7)
		if len(n.Named(7)) != 1 || n.Grant(Location{1, "e"}, 8, true, always) {
			t.Error("the name counts as forgotten, or another is given")
		}
		if time.Sleep(dfs.NameKept); len(n.Named()) > 0 {
			t.Error("the name is never over")
		}
	})
}

func TestNamesOfASuspendedMachine(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var suspended time.Duration
		n := NewNameTracker(nil, boottime.New(func() time.Duration { return suspended }))
		n.Grant(Location{1, "d"}, 7, true, always)
		given := time.Now()
		if n.WaitAfterSuspend(); time.Since(given) > 0 {
			t.Errorf("an answer waits for %v", time.Since(given))
		}
		suspended = time.Hour
		if n.WaitAfterSuspend(); time.Since(given) < dfs.NameValid {
			t.Errorf("after a suspension an answer comes %v after the name", time.Since(given))
		}
	})
}

// A name that was granted again is invalidated only after the requesting thread has had time to
// apply the reply.
func TestRegrantedNameDelaysInvalidation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for first, want := range map[bool]time.Duration{true: 0, false: minLeaseAge} {
			given := time.Now()
			n := NewNameTracker(func(Location) error {
				if after := time.Since(given); after != want {
					t.Errorf("first=%v: notified after %v, want %v", first, after, want)
				}
				return nil
			}, boottime.New(nil))
			n.Grant(Location{1, "d"}, 7, first, always)
			if n.InvalidateAt(Location{1, "d"}); len(n.Named()) > 0 {
				t.Error("it is kept")
			}
		}
	})
}
