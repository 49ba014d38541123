package metacache_test

import (
	"sync"
	"testing"
	"time"

	"dfs/client/internal/metacache"
	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

func TestBoundedAndRecent(t *testing.T) {
	boot := boottime.New(nil)
	c := metacache.New[int](boot, 3, time.Minute, time.Minute)
	for i := range 3 {
		c.Put(boot.Now(), 1, int64(i), i)
	}
	c.Get(1, 0) // the oldest is now the most recent
	c.Put(boot.Now(), 2, 7, 70)
	if _, ok := c.Get(1, 1); ok {
		t.Error("the least recently used was kept")
	}
	if v, ok := c.Get(1, 0); !ok || v != 0 {
		t.Error("a recently used one was dropped")
	}
	if c.Len() != 3 {
		t.Errorf("%d entries", c.Len())
	}
	c.Put(boot.Now(), 2, 7, 71)
	if v, _ := c.Get(2, 7); v != 71 || c.Len() != 3 {
		t.Errorf("replacing gave %d, %d entries", v, c.Len())
	}
}

func TestInvalidate(t *testing.T) {
	boot := boottime.New(nil)
	c := metacache.New[int](boot, 100, time.Minute, time.Minute)
	for inode := range dfs.InodeID(3) {
		for i := range int64(5) {
			c.Put(boot.Now(), inode, i, int(i))
		}
	}
	c.InvalidateFrom(1, 3)
	c.Drop(1, 0)
	c.InvalidateFrom(2, 0)
	for inode, want := range map[dfs.InodeID][]bool{
		0: {true, true, true, true, true}, 1: {false, true, true, false, false}, 2: {false, false, false, false, false},
	} {
		for i, w := range want {
			if _, ok := c.Get(inode, int64(i)); ok != w {
				t.Errorf("inode %d chunk %d: %v", inode, i, ok)
			}
		}
	}
	if c.Len() != 7 {
		t.Errorf("%d entries", c.Len())
	}
}

func TestTTL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var suspended time.Duration
		boot := boottime.New(func() time.Duration { return suspended })
		c := metacache.New[int](boot, 10, time.Second, time.Second)
		c.Put(boot.Now(), 1, 1, 1)
		time.Sleep(time.Second - 1)
		if _, ok := c.Get(1, 1); !ok {
			t.Error("gone too early")
		}
		time.Sleep(time.Nanosecond)
		if _, ok := c.Get(1, 1); ok || c.Len() != 0 {
			t.Error("kept too long")
		}
		c.Put(boot.Now(), 1, 1, 1)
		suspended += time.Second
		if _, ok := c.Get(1, 1); ok {
			t.Error("kept while the machine was suspended")
		}
		never := metacache.New[int](boot, 10, -1, -1)
		never.Put(boot.Now(), 1, 1, 1)
		if _, ok := never.Get(1, 1); ok {
			t.Error("a cache without time returned something")
		}
	})
}

func TestConcurrent(t *testing.T) {
	boot := boottime.New(nil)
	c := metacache.New[int](boot, 50, time.Minute, time.Minute)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range int64(500) {
				c.Put(boot.Now(), dfs.InodeID(g), i%40, int(i))
				c.Get(dfs.InodeID(i%8), i%40)
				if i%50 == 0 {
					c.InvalidateFrom(dfs.InodeID(i%8), 20)
				}
			}
		})
	}
	wg.Wait()
	if c.Len() > 50 {
		t.Errorf("%d entries", c.Len())
	}
}
