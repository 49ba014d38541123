package testcluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// fileOwner returns the user to whom homeCluster.closed gives its files.
func fileOwner() client.Caller { return client.Caller{UID: 5, GID: 5} }

// closed has client a create, write and close a file, as a mount does.
func (w *homeCluster) closed(name string, size int) dfs.InodeID {
	w.t.Helper()
	f := w.file(w.home, name)
	_, err := w.a.SetAttr(w.ctx, nobody, f.Inode(), client.AttrChange{UID: new(fileOwner().UID)})
	w.must(err)
	_, err = f.LowLevel().WriteBackAt(pattern(size, 3), 0)
	w.must(err)
	w.must(f.LowLevel().RecordAsync(w.ctx, time.Now))
	w.must(f.LowLevel().CloseAsync(w.ctx, time.Now, func() {}))
	return f.Inode()
}

// reopen has client a open a file for writing, which must not call the leader.
func (w *homeCluster) reopen(inode dfs.InodeID) *client.File {
	w.t.Helper()
	begun := time.Now()
	f, _, err := w.a.OpenFile(w.ctx, fileOwner(), inode, true, true)
	w.must(err)
	if took := time.Since(begun); took > 0 {
		w.t.Errorf("the reopening of inode %d takes %v", inode, took)
	}
	return f
}

// wantWhole checks the length and the bytes of a file in the home directory, through client b.
func (w *homeCluster) wantWhole(name string, want []byte) {
	w.t.Helper()
	a, err := w.b.Lookup(w.ctx, nobody, w.home, []byte(name))
	w.must(err)
	if a.Size != int64(len(want)) {
		w.t.Errorf("another client sees %d bytes in %s, want %d", a.Size, name, len(want))
	}
	w.wantFile(name, want)
}

// TestReopenThenDeath reopens files, extends and syncs them, and kills the client.
func TestReopenThenDeath(t *testing.T) {
	more := pattern(6000, 7)
	extend := map[string]func(w *homeCluster, f *client.File, size int) error{
		"write": func(_ *homeCluster, f *client.File, size int) error {
			_, err := f.LowLevel().WriteBackAt(more, int64(size))
			return err
		},
		"append": func(w *homeCluster, f *client.File, _ int) error {
			_, err := f.Append(w.ctx, more)
			return err
		},
	}
	for name, cfg := range map[string]Config{"default": {}, "asynchronous close": {Client: asyncClose}} {
		t.Run(name, func(t *testing.T) {
			withHomeIn(t, cfg, time.Minute, func(w *homeCluster) {
				w.learnFreeSpace()
				w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 5*time.Millisecond) }) // an asynchronous close is still running
				want := map[string][]byte{}
				for how, do := range extend {
					for _, size := range []int{0, 100, 20_000} {
						name := fmt.Sprint(how, size)
						f := w.reopen(w.closed(name, size))
						w.must(do(w, f, size))
						w.must(f.Sync(w.ctx))
						want[name] = slices.Concat(pattern(size, 3), more)
					}
				}
				w.cl.Net.Pause(w.hostA)
				defer w.cl.Net.Resume(w.hostA)
				for name, data := range want {
					w.wantWhole(name, data)
				}
			})
		})
	}
}

// TestReopenCallsOnce checks that only the first change through a reopened file opens it at the
// leader, and that this open may be retried.
func TestReopenCallsOnce(t *testing.T) {
	withHome(t, 2*time.Second, func(w *homeCluster) {
		inode := w.closed("f", 20_000)
		slow := &fault{"Open", rpc.Fault{Delay: time.Hour}}
		w.fault.Store(slow)
		for range 3 {
			f := w.reopen(inode)
			_, err := f.ReadAt(make([]byte, 100), 0)
			w.must(errors.Join(err, f.Sync(w.ctx), f.LowLevel().CloseAsync(w.ctx, time.Now, func() {})))
		}
		f := w.reopen(inode)
		if taken, _ := f.LowLevel().TryWriteBackAt([]byte("lost"), 0); taken {
			t.Error("a write needs no open at the leader")
		}
		if f.Truncate(w.ctx, 1) == nil {
			t.Error("a truncation needs no open at the leader")
		}
		w.fault.Store(nil)
		w.write(f, "one!")
		w.fault.Store(slow)
		w.write(f, "two!")
		w.must(f.Close())
		w.fault.Store(nil)
		w.wantWhole("f", slices.Concat([]byte("two!"), pattern(20_000, 3)[4:]))
		time.Sleep(time.Second) // until the close has been reported
		if _, shared, err := w.clientB.Inodes().GetAttrShared(w.ctx, inode); shared || err != nil {
			t.Errorf("the file is still open for writing: %v, %v", shared, err)
		}
	})
}

// TestReopenIsRefused checks that the client leaves doubtful opens to the leader.
func TestReopenIsRefused(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		for i, c := range []struct {
			change client.AttrChange
			who    client.Caller
			want   error
		}{
			{client.AttrChange{Mode: new(uint32(0o444))}, fileOwner(), client.ErrPermission},
			{client.AttrChange{Mode: new(uint32(0o200))}, fileOwner(), client.ErrPermission},
			{client.AttrChange{Mode: new(uint32(0o644))}, client.Caller{UID: 7, GID: 7}, client.ErrPermission},
			{client.AttrChange{Flags: new(client.Immutable)}, fileOwner(), client.ErrNotPermitted},
			{client.AttrChange{Flags: new(client.AppendOnly)}, fileOwner(), client.ErrNotPermitted},
		} {
			inode := w.closed(fmt.Sprint(i), 100)
			_, err := w.a.SetAttr(w.ctx, nobody, inode, c.change)
			w.must(err)
			if _, _, err := w.a.OpenFile(w.ctx, c.who, inode, true, true); !errors.Is(err, c.want) {
				t.Errorf("case %d: the open returns %v, want %v", i, err, c.want)
			}
		}
	})
}

// TestReopenedFileIsChanged lets something happen between the reopening of a file and the first
// write, which appends.
func TestReopenedFileIsChanged(t *testing.T) {
	suite.Long(t)
	const size = 20_000
	old, more := pattern(size, 3), []byte("more")
	setAttr := func(change client.AttrChange) func(*homeCluster, dfs.InodeID) {
		return func(w *homeCluster, inode dfs.InodeID) {
			_, err := w.b.SetAttr(w.ctx, nobody, inode, change)
			w.must(err)
		}
	}
	remove := func(w *homeCluster, c client.Inodes) {
		w.must(c.Remove(w.ctx, nobody, w.home, []byte("f"), false))
		time.Sleep(5 * time.Second) // the leader would free a file that is not open
	}
	for name, c := range map[string]struct {
		meanwhile func(w *homeCluster, inode dfs.InodeID)
		keeps     int // of the old bytes
		err       error
	}{
		"another client caches it": {keeps: size, meanwhile: func(w *homeCluster, _ dfs.InodeID) { w.wantWhole("f", old) }},
		"another client truncates it": {keeps: 5000, meanwhile: func(w *homeCluster, inode dfs.InodeID) {
			_, err := w.b.Truncate(w.ctx, nobody, inode, 5000, false)
			w.must(err)
		}},
		"another client empties it": {meanwhile: func(w *homeCluster, inode dfs.InodeID) {
			_, err := w.b.Truncate(w.ctx, nobody, inode, 0, false)
			w.must(err)
		}},
		"another client removes it": {keeps: size, meanwhile: func(w *homeCluster, _ dfs.InodeID) { remove(w, w.b) }},
		"the client removes it":     {keeps: size, meanwhile: func(w *homeCluster, _ dfs.InodeID) { remove(w, w.a) }},
		"it gets another owner":     {keeps: size, meanwhile: setAttr(client.AttrChange{UID: new(uint32(7)), Mode: new(uint32(0o404))})},
		"it becomes append-only":    {keeps: size, meanwhile: setAttr(client.AttrChange{Flags: new(client.AppendOnly)})},
		"it becomes immutable":      {keeps: size, meanwhile: setAttr(client.AttrChange{Flags: new(client.Immutable)}), err: client.ErrNotPermitted},
		"the master restarts":       {keeps: size, meanwhile: func(w *homeCluster, _ dfs.InodeID) { w.restartMaster() }},
		"the delegation is revoked": {keeps: size, meanwhile: func(w *homeCluster, _ dfs.InodeID) {
			w.cl.Net.Pause(w.hostA)
			defer w.cl.Net.Resume(w.hostA)
			w.wantWhole("f", old)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withHome(t, time.Minute, func(w *homeCluster) {
				inode := w.closed("f", size)
				w.must(w.a.SyncDir(w.ctx, w.home))
				f := w.reopen(inode)
				c.meanwhile(w, inode)
				want := slices.Clone(old[:c.keeps])
				if _, err := f.Append(w.ctx, more); !errors.Is(err, c.err) {
					t.Errorf("the append returns %v, want %v", err, c.err)
				} else if err == nil {
					want = append(want, more...)
				}
				other, a, err := w.b.OpenFile(w.ctx, nobody, inode, true, false)
				w.must(err)
				got := make([]byte, a.Size)
				if _, err := other.ReadAt(got, 0); err != nil || !slices.Equal(got, want) {
					t.Errorf("another client reads %d bytes, %v: %s", len(got), err, difference(got, want))
				}
				if err := errors.Join(other.Close(), f.Close()); !errors.Is(err, c.err) {
					t.Errorf("the close returns %v, want %v", err, c.err)
				}
			})
		})
	}
}
