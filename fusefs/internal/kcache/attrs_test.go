package kcache

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bazil.org/fuse"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// readyTracker returns an AttrTracker on virtual time, with inodes that the kernel references and
// that may get validity under lease 7.
func readyTracker(t *testing.T, notify func(dfs.InodeID) error, inodes ...dfs.InodeID) *AttrTracker {
	t.Helper()
	h := NewAttrTracker(1, notify, func(dfs.InodeID, bool) {})
	for _, inode := range inodes {
		h.Ref(inode)
		if h.Grant(inode, 7, false) {
			t.Errorf("inode %d has validity at once", inode)
		}
	}
	time.Sleep(minLeaseAge)
	return h
}

func TestAttrTrackerGrants(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := readyTracker(t, nil, 1, 2)
		for _, inode := range []dfs.InodeID{1, 2} {
			if !h.Grant(inode, 7, false) {
				t.Errorf("inode %d has no validity under a lease that has lasted", inode)
			}
		}
		if h.Grant(2, 8, false) {
			t.Error("validity under a new lease at once")
		}
		time.Sleep(minLeaseAge - time.Nanosecond)
		if h.Grant(2, 8, false) {
			t.Error("validity under a new lease too soon")
		}
		time.Sleep(time.Nanosecond)
		if !h.Grant(2, 8, false) {
			t.Error("no validity under the new lease")
		}
		h.Unref(2, 1)
		if h.Grant(2, 8, false) {
			t.Error("validity of an inode that the kernel does not refer to")
		}
		if h.Unref(1, 5); !h.Grant(1, 7, false) { // the kernel always references the root
			t.Error("no validity of the root")
		}
		if !h.Ref(2) || !h.Grant(2, 9, true) || !h.Grant(2, 9, false) {
			t.Error("no validity of what the kernel knows nothing of")
		}
		if h.Ref(2) {
			t.Error("the second reference counts as the first")
		}
		h.Ref(3)
		if h.Created(3, 7); !h.Grant(3, 7, false) {
			t.Error("no validity of what the kernel was told when it was made")
		}
		if h.Grant(3, 8, false) {
			t.Error("validity under a lease that is not that of its making")
		}
	})
}

// TestRootIsQuietAtFirst: on a new mount, the kernel had to look up the first component of every
// path for a second.
func TestRootIsQuietAtFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := readyTracker(t, nil, 2)
		if h.Grant(1, 7, false); !h.LeasedFor(1, 7, time.Second) {
			t.Error("the root is not quiet under its first lease")
		}
		if h.Grant(1, 8, false); h.LeasedFor(1, 8, time.Second) {
			t.Error("the root is quiet just after another client has changed it")
		}
	})
}

func TestAttrTrackerInvalidates(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var notified []dfs.InodeID
		h := readyTracker(t, func(inode dfs.InodeID) error {
			notified = append(notified, inode)
			return nil
		}, 2, 3, 4, 40)
		for _, inode := range []dfs.InodeID{2, 4, 40} {
			h.Grant(inode, 7, false)
		}
		h.Forget(2, 3, 5) // 3 has no grant, 5 is unknown
		if !slices.Equal(notified, []dfs.InodeID{2}) {
			t.Errorf("notified of %v, want 2", notified)
		}
		notified = nil
		h.Forget(2)
		if notified != nil {
			t.Errorf("notified of %v, which was told nothing since", notified)
		}
		h.Grant(2, 7, false)
		h.ForgetAll()
		slices.Sort(notified)
		if !slices.Equal(notified, []dfs.InodeID{2, 4, 40}) {
			t.Errorf("notified of %v, want 2, 4 and 40", notified)
		}
	})
}

// TestAttrTrackerWaits invalidates an inode that the kernel does not have yet, because the reply to
// its first lookup is in flight.
func TestAttrTrackerWaits(t *testing.T) {
	for _, c := range []struct {
		name string
		ends func(h *AttrTracker, cached *atomic.Bool)
	}{
		{"until it has arrived", func(h *AttrTracker, cached *atomic.Bool) { cached.Store(true) }},
		{"until it was given back", func(h *AttrTracker, _ *atomic.Bool) { h.Unref(2, 1) }},
		{"until the mount ends", func(h *AttrTracker, _ *atomic.Bool) { close(h.done) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var cached, forgotten atomic.Bool
				h := readyTracker(t, func(dfs.InodeID) error {
					if cached.Load() {
						return nil
					}
					return fuse.ErrNotCached
				}, 2)
				h.Grant(2, 7, false)
				go func() {
					h.Forget(2)
					forgotten.Store(true)
				}()
				time.Sleep(10*time.Second + time.Millisecond/2)
				if forgotten.Load() {
					t.Fatal("it is taken as forgotten while the kernel may be about to learn it")
				}
				c.ends(h, &cached)
				time.Sleep(time.Millisecond)
				if !forgotten.Load() {
					t.Error("it is not forgotten")
				}
			})
		})
	}
}

// TestConcurrentInvalidations invalidates one inode from two goroutines. Neither may return before
// the kernel was notified.
func TestConcurrentInvalidations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		h := readyTracker(t, func(dfs.InodeID) error {
			<-release
			return nil
		}, 2)
		h.Grant(2, 7, false)
		done := make(chan struct{}, 2)
		for range 2 {
			go func() {
				h.Forget(2)
				done <- struct{}{}
			}()
		}
		synctest.Wait()
		if len(done) != 0 {
			t.Error("one is done before the kernel knows")
		}
		h.Grant(2, 7, false) // a new grant meanwhile
		close(release)
		synctest.Wait()
		if len(done) != 2 {
			t.Fatalf("%d are done", len(done))
		}
		notified := false
		h.notify = func(dfs.InodeID) error {
			notified = true
			return nil
		}
		h.Forget(2)
		if !notified {
			t.Error("what was told while the kernel was being notified is not forgotten")
		}
	})
}

// A worker that dies between counting a lookup and its reply leaves a reference that the kernel
// never forgets.
func TestInheritedCountMayBeTooHigh(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		state, err := statefile.Create()
		if err != nil {
			t.Fatal(err)
		}
		tracker := func() *AttrTracker {
			h := NewAttrTracker(1, func(dfs.InodeID) error { return fuse.ErrNotCached }, func(dfs.InodeID, bool) {})
			h.Inherit(state)
			return h
		}
		tracker().Ref(2)
		h := tracker()
		defer h.Close()
		h.Ref(2) // for the resent request
		if h.Created(2, 7); !h.Grant(2, 7, false) {
			t.Fatal("the inode has no validity")
		}
		h.Unref(2, 1)
		var done atomic.Bool
		go func() {
			h.Invalidate(2)
			done.Store(true)
		}()
		if time.Sleep(ShortValidity); done.Load() {
			t.Error("the invalidation has not waited for a reference that may be in flight")
		}
		if time.Sleep(2 * time.Second); !done.Load() {
			t.Error("the invalidation waits for a FORGET that never comes")
		}
	})
}
