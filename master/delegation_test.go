package master

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/clientstate/coherence"
	dfsv1 "dfs/proto/dfs/v1"
)

// delegationWorld has a file on which w.session holds a write delegation.
type delegationWorld struct {
	*world
	l      *leader
	holder dfs.SessionID
	ino    uint64
	right  *dfsv1.BehindRight
}

func inDelegationBubble(t *testing.T, f func(t *testing.T, w *delegationWorld)) {
	t.Helper()
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		b := &delegationWorld{world: w, l: l, holder: dfs.SessionID(w.session)}
		b.resume(1)
		b.ino, _ = w.newChunk("f", 10)
		b.right = &dfsv1.BehindRight{Inode: b.ino, Number: b.grant(1)}
		if b.right.GetNumber() == 0 {
			t.Fatal("a file that nobody else has open may not be written behind")
		}
		f(t, b)
	})
}

// grant requests the delegation, and returns its number.
func (w *delegationWorld) grant(stream uint64) uint64 {
	w.t.Helper()
	r, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: w.ino, Count: 1, ForWrite: true, Session: uint64(w.holder), Behind: stream})
	if err != nil {
		w.t.Fatal(err)
	}
	return r.GetBehind()
}

// resume starts a stream of the holder that lists the given delegations.
func (w *delegationWorld) resume(stream uint64, named ...*dfsv1.BehindRight) (wake <-chan struct{}) {
	w.t.Helper()
	wake, refused, err := w.l.meta.Resume(w.ctx(), w.holder, stream, named)
	if err != nil || len(refused) != 0 {
		w.t.Fatalf("refused: %v %v", refused, err)
	}
	return wake
}

// giveBack returns the delegation, with nothing in flight.
func (w *delegationWorld) giveBack() {
	w.l.Coherence.Returned(w.holder, []coherence.ID{{Inode: dfs.InodeID(w.ino), Number: dfs.Index(w.right.GetNumber())}}, time.Now())
}

// heard records a keep-alive message from the holder.
func (w *delegationWorld) heard() {
	w.t.Helper()
	if _, err := w.l.Coherence.KeepAlive(w.holder, 1, 0, true, time.Now()); err != nil {
		w.t.Fatal(err)
	}
}

// look has another session look at the file. The channel is closed when it has its reply.
func (w *delegationWorld) look() <-chan struct{} {
	seen := make(chan struct{})
	go func() {
		defer close(seen)
		if _, err := w.stat("/f"); err != nil {
			w.t.Error(err)
		}
	}()
	return seen
}

func over(ch <-chan struct{}) bool {
	synctest.Wait()
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// A holder that returns after a silence, and learns that its delegation is valid, is not fenced at
// that moment: other sessions wait for its writes in flight.
func TestDelegationHolderReturns(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		time.Sleep(dfs.CacheWait + time.Second)
		w.resume(2, w.right)
		seen := w.look()
		time.Sleep(time.Second)
		if over(seen) {
			t.Fatal("another has seen the file without what its writer has on its way")
		}
		w.giveBack()
		if !over(seen) {
			t.Fatal("nothing is on its way any more, and another still waits")
		}
	})
}

// The delegation of a dead client ends with the file, even if the file was unlinked.
func TestDelegationOfARemovedFile(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		if err := w.remove("f"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // its session is no longer renewed
		w.l.sessions.DropKeptOrphans(0)
		time.Sleep(10 * time.Second)
		if w.exists(w.ino) {
			t.Fatal("the file is still there")
		}
		if n := w.l.Coherence.Counts().Delegations; n != 0 {
			t.Fatalf("%d rights are left to write behind, and no file", n)
		}
	})
}

// No delegation is granted for a while after another session has asked about the file, even if that
// session had to wait long.
func TestDelegationPauseAfterAWait(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		seen := w.look()
		for range 20 {
			time.Sleep(dfs.CacheRenew)
			w.heard()
		}
		if over(seen) {
			t.Fatal("another has not waited for what is on its way")
		}
		w.giveBack()
		<-seen
		if w.grant(1) != 0 {
			t.Fatal("the file may be written behind again at once")
		}
		for range 20 {
			time.Sleep(dfs.CacheRenew)
			w.heard()
		}
		if w.grant(1) == 0 {
			t.Fatal("the file may not be written behind any more")
		}
	})
}

// A holder that empties the file returns its delegation first, and can get a new one immediately.
func TestDelegationAfterOwnTruncation(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		emptied := make(chan struct{})
		go func() {
			defer close(emptied)
			if _, err := w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(w.ino), Length: 0}); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		ends := w.l.Coherence.TakeNotifications(w.holder, 1).Delegations
		if n, err := w.l.Inode(dfs.InodeID(w.ino)); err != nil || len(ends) != 1 || n.Chunks != 1 {
			t.Fatalf("the file has been emptied before the right to write it behind has ended: %v", ends)
		}
		w.l.Coherence.Returned(w.holder, ends, time.Now())
		<-emptied
		w.addChunk(w.ino, 0)
		w.heard()
		if w.grant(1) == 0 {
			t.Fatal("the file may not be written behind any more")
		}
	})
}

// A call that waits for the holder's writes does not keep the holder from adding a chunk, which it
// may need if the file was truncated meanwhile.
func TestDelegationNeedsAChunk(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		moved, err := w.l.meta.LockEnd(w.ctx(), dfs.InodeID(w.ino)) // a truncation that takes long
		if err != nil {
			t.Fatal(err)
		}
		w.open()
		cut := &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(w.ino), Length: 5}
		truncated := make(chan struct{})
		go func() {
			defer close(truncated)
			_, err := w.client.Truncate(w.ctx(), cut)
			for errors.Is(err, dfserr.ErrBusy) {
				time.Sleep(10 * time.Millisecond)
				_, err = w.client.Truncate(w.ctx(), cut)
			}
			if err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		w.giveBack()
		for range 20 {
			time.Sleep(dfs.CacheRenew)
			w.heard()
		}
		if w.right.Number = w.grant(1); w.right.GetNumber() == 0 {
			t.Fatal("the script is wrong: the file may not be written behind again")
		}
		moved()
		time.Sleep(time.Second)
		w.heard()
		ctx, cancel := context.WithTimeout(w.ctx(), time.Second)
		defer cancel()
		h := &dfsv1.MutationHeader{Session: uint64(w.holder), Seq: 1000, Covers: []uint64{w.ino}, Cache: 1}
		if _, err := w.client.AddChunk(ctx, &dfsv1.AddChunkRequest{Header: h, Inode: w.ino, Index: 1}); err != nil {
			t.Errorf("the holder gets no chunk: %v", err)
		}
		w.giveBack()
		<-truncated
	})
}

// A stream whose first message arrives after that of a later stream ends no delegation.
func TestDelegationOutlivesALateStream(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		begin := func(number uint64) error {
			stream, err := w.client.KeepAlive(w.ctx())
			if err != nil {
				t.Fatal(err)
			}
			_ = stream.Send(&dfsv1.KeepAliveRequest{Session: uint64(w.holder), Cache: number, Number: 1}) // Recv says why
			_, err = stream.Recv()
			return err
		}
		if err := begin(3); err != nil {
			t.Fatal(err)
		}
		if w.grant(3) == 0 {
			t.Fatal("the script is wrong: no right")
		}
		if err := begin(2); !errors.Is(err, dfserr.ErrBusy) {
			t.Fatalf("the late stream: %v", err)
		}
		seen := w.look()
		if over(seen) {
			t.Fatal("another has seen the file without waiting for who writes it behind")
		}
		<-seen
	})
}
