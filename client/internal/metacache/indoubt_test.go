package metacache

import (
	"testing"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// Files leave the set when their tails are finalized, and all leave with the session, even after an
// overflow.
func TestInDoubt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := NewInDoubt(boottime.New(nil), 3)
		want := func(when string, loose ...dfs.InodeID) {
			t.Helper()
			for inode := dfs.InodeID(1); inode < 8; inode++ {
				is := false
				for _, i := range loose {
					is = is || i == inode
				}
				if l.Has(inode) != is {
					t.Errorf("%s: inode %d: %v, want %v", when, inode, !is, is)
				}
			}
		}
		want("empty")
		l.Add(1)
		l.Add(2)
		l.Add(2)
		want("two", 1, 2)
		l.Finalized(1)
		l.Finalized(5)
		want("one is settled", 2)
		l.Add(1)
		l.Add(3)
		l.Add(4)
		want("too many", 1, 2, 3, 4, 5, 6, 7)
		l.Finalized(5)
		l.Finalized(1)
		want("two are settled", 2, 3, 4, 6, 7)
		l.Add(5)
		want("and one is written again", 2, 3, 4, 5, 6, 7)
		for range 2 {
			l.Finalized(5)
			l.Finalized(6)
			l.Finalized(7)
		}
		want("three are settled", 1, 2, 3, 4) // earlier entries stay while they fit
		l.Finalized(1)
		want("one more than can be remembered", 2, 3, 4, 5, 6, 7)

		time.Sleep(time.Second)
		asked := l.boot.Now()
		l.Add(6)
		l.SessionBegan(asked)
		want("another session, after which one was added", 2, 3, 4, 5, 6, 7)
		time.Sleep(time.Second)
		l.SessionBegan(l.boot.Now())
		want("another session")
	})
}
