package kcache

import (
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/fusefs/internal/wire"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// modelKernel caches inodes for an evictor with a limit of 1000.
type modelKernel struct {
	*Evictor

	rounds, wipes int
}

// newModelKernel returns one in which pruning does not evict the pinned inodes.
func newModelKernel(t *testing.T, pinned func(dfs.InodeID) bool) *modelKernel {
	k := &modelKernel{Evictor: NewEvictor(EvictorConfig{Limit: 1000, Pages: NewPages(), Log: hclog.NewNullLogger()})}
	k.Attrs = NewAttrTracker(1, nil, func(dfs.InodeID, bool) { k.Check() })
	k.Prune = func(inodes []dfs.InodeID) error {
		k.rounds++
		for _, inode := range slices.DeleteFunc(inodes, pinned) {
			k.Attrs.Unref(inode, 1<<30)
		}
		return nil
	}
	k.EvictUnused = func() error {
		k.wipes++
		return syscall.EPERM
	}
	go k.Run()
	t.Cleanup(func() { close(k.Attrs.done) })
	return k
}

func (k *modelKernel) lookUp(inode dfs.InodeID) {
	k.Attrs.Ref(inode)
	synctest.Wait()
}

func TestEvictorKeepsWhatIsUsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const hot, cached, lastPinned = 400, 401, 300
		k := newModelKernel(t, func(inode dfs.InodeID) bool { return inode <= lastPinned })
		k.Pages.Opened(Handle{Inode: cached}, &wire.Attr{}, 5)
		k.Pages.Filling(cached, WholeFile(), 0)
		k.Pages.Closed(Handle{Inode: cached})
		for inode := dfs.InodeID(2); inode < 5000; inode++ {
			if k.lookUp(inode); inode > hot {
				if !k.Attrs.Referenced(hot) {
					t.Fatal("an inode that is looked up all the time was evicted")
				}
				k.lookUp(hot)
			}
			if n := k.Attrs.count.Load(); n > 1300 {
				t.Fatalf("%d inodes are cached, because the oldest cannot be evicted", n)
			}
		}
		if !k.Attrs.Referenced(cached) {
			t.Error("a file with cached pages was evicted before others")
		}
		if k.wipes > 0 {
			t.Error("all inodes were evicted, although pruning works")
		}
	})
}

func TestEvictorWhenNothingCanBePruned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		k := newModelKernel(t, func(dfs.InodeID) bool { return true })
		for inode := range dfs.InodeID(10_000) {
			k.lookUp(inode + 2)
		}
		if k.wipes == 0 || k.rounds > 30 {
			t.Errorf("%d rounds, %d of which evicted all unused inodes; want at most 30, and some", k.rounds, k.wipes)
		}
	})
}

// ForgetAll made a system call for each inode that ever had validity, and delayed every failover.
func TestForgetAllSkipsExpiredValidity(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const old, recent = 2, 2 + attrShards
		var notified []dfs.InodeID
		h := readyTracker(t, func(inode dfs.InodeID) error {
			notified = append(notified, inode)
			return nil
		}, old, recent, 3)
		h.Grant(old, 7, false)
		h.Grant(3, 7, false)
		time.Sleep(time.Second)
		h.Grant(recent, 7, false)
		time.Sleep(time.Second)
		if h.ForgetAll(); !slices.Equal(notified, []dfs.InodeID{recent}) {
			t.Errorf("notified of %v, want only %d", notified, recent)
		}
	})
}
