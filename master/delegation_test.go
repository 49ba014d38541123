package master

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/coherence"
	"dfs/master/session"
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
	wake, refused, err := w.l.resume(w.ctx(), w.holder, stream, named)
	if err != nil || len(refused) != 0 {
		w.t.Fatalf("refused: %v %v", refused, err)
	}
	return wake
}

// giveBack returns the delegation, with nothing in flight.
func (w *delegationWorld) giveBack() {
	w.l.coherence.Returned(w.holder, delegationIDs([]*dfsv1.BehindRight{w.right}), time.Now())
}

// heard records a keep-alive message from the holder.
func (w *delegationWorld) heard() {
	w.t.Helper()
	if _, err := w.l.coherence.KeepAlive(w.holder, 1, 0, true, time.Now()); err != nil {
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

// A session that reopens a file while its close is processed keeps the delegation that it gets
// then.
func TestDelegationAcrossAReopening(t *testing.T) {
	l := &leader{sessions: session.NewTable(time.Minute, func(_, _ []dfs.InodeID) {})}
	const session, ino = 1, 7
	l.sessions.Add(session, "")
	open := func() {
		if err := l.sessions.OpenHandle(session, ino, true, 0); err != nil {
			t.Fatal(err)
		}
	}
	open()
	now := time.Now()
	for range 50_000 {
		l.coherence = coherence.New(coherence.PriorTerm{}, now)
		r, _ := l.coherence.BeginGrant(ino, session, now)
		l.coherence.FinishGrant(r, 1, now)
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			l.handleClosed(session, ino, true, 0)
		}()
		runtime.Gosched()
		open()
		_, told := l.coherence.BeginGrant(ino, session, now)
		<-closed
		if _, still := l.coherence.BeginGrant(ino, session, now); told != 0 && still != told {
			t.Fatal("a session has been told of its right to write a file behind, and nobody else would wait for it")
		}
	}
}

// The delegation of a dead client ends with the file, even if the file was unlinked.
func TestDelegationOfARemovedFile(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		if err := w.remove("f"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // its session is no longer renewed
		if w.exists(w.ino) {
			t.Fatal("the file is still there")
		}
		if n := w.l.coherence.Counts().Delegations; n != 0 {
			t.Fatalf("%d rights are left to write behind, and no file", n)
		}
	})
}

// sentOn records what is sent on a stream.
type sentOn struct {
	grpc.BidiStreamingServer[dfsv1.KeepAliveRequest, dfsv1.KeepAliveReply]
	ends atomic.Int64
}

func (s *sentOn) Send(r *dfsv1.KeepAliveReply) error {
	s.ends.Add(int64(len(r.GetEndBehind())))
	return nil
}

// A recall goes to the holder's current stream, not to one that it has abandoned.
func TestDelegationRecallUsesCurrentStream(t *testing.T) {
	inDelegationBubble(t, func(t *testing.T, w *delegationWorld) {
		var streams [2]sentOn
		var senders [2]keepAliveSender
		for i := range senders {
			stream := uint64(i + 2)
			wake := w.resume(stream)
			senders[i].start(&streams[i], w.l, w.holder, stream)
			senders[i].wake = wake
			if i == 0 { // it finds a stale wake-up signal
				w.l.lease(w.holder, 1000, w.l.fsm.Applied())
				w.l.coherence.Recall(1000, 0, time.Now())
			}
		}
		w.right.Number = w.grant(3)
		seen := w.look()
		synctest.Wait()
		for i := range senders { // the older stream's sender finds its signal late
			senders[i].run()
			synctest.Wait()
		}
		if old, now := streams[0].ends.Load(), streams[1].ends.Load(); old != 0 || now != 1 {
			t.Errorf("the end of the right was told %d times on the old stream, %d times on the new one", old, now)
		}
		w.giveBack()
		<-seen
		for i := range senders {
			senders[i].join()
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
		ends := w.l.coherence.TakeNotifications(w.holder, 1).Delegations
		if n, err := w.l.inode(dfs.InodeID(w.ino)); err != nil || len(ends) != 1 || n.Chunks != 1 {
			t.Fatalf("the file has been emptied before the right to write it behind has ended: %v", ends)
		}
		w.l.coherence.Returned(w.holder, ends, time.Now())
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
		moved, err := w.l.ends.move(w.ctx(), dfs.InodeID(w.ino)) // a truncation that takes long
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
