package meta

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// A session that reopens a file while its close is processed keeps the delegation that it gets
// then.
func TestDelegationAcrossAReopening(t *testing.T) {
	s := &Service{Term: &term.Term{}, sessions: session.NewTable(time.Minute, func(_, _ []dfs.InodeID) {})}
	const session, ino = 1, 7
	s.sessions.Add(session, "")
	open := func() {
		if err := s.sessions.OpenHandle(session, ino, true, 0); err != nil {
			t.Fatal(err)
		}
	}
	open()
	now := time.Now()
	for range 50_000 {
		s.Coherence = coherence.New(coherence.PriorTerm{}, coherence.Limits{}, now)
		r, _ := s.Coherence.BeginGrant(ino, session, now)
		s.Coherence.FinishGrant(r, 1, now)
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			s.handleClosed(session, ino, true, 0)
		}()
		runtime.Gosched()
		open()
		_, told := s.Coherence.BeginGrant(ino, session, now)
		<-closed
		if _, still := s.Coherence.BeginGrant(ino, session, now); told != 0 && still != told {
			t.Fatal("a session has been told of its right to write a file behind, and nobody else would wait for it")
		}
	}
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
	bubble.Test(t, func(t *testing.T) {
		const holder, ino = 1, 7
		table := coherence.New(coherence.PriorTerm{}, coherence.Limits{}, time.Now())
		svc := &Service{Term: &term.Term{Coherence: table}}
		var streams [2]sentOn
		var senders [2]keepAliveSender
		for i := range senders {
			stream := uint64(i + 2)
			wake, _, err := svc.Resume(t.Context(), holder, stream, nil)
			if err != nil {
				t.Fatal(err)
			}
			senders[i].start(&streams[i], svc, holder, stream)
			senders[i].wake = wake
			if i == 0 {
				table.Lease(holder, 1000, 1, time.Now())
				table.Recall(1000, 0, time.Now())
				if len(wake) == 0 {
					t.Fatal("the older stream has no stale wake-up signal")
				}
			}
		}
		granted, _ := table.BeginGrant(ino, holder, time.Now())
		if granted == nil || !table.FinishGrant(granted, 1, time.Now()) {
			t.Fatal("the delegation was not granted")
		}
		table.RecallForRequest(ino, holder+1, time.Now())
		for i := range senders { // the older stream's sender finds its signal late
			senders[i].run()
			defer senders[i].join()
			synctest.Wait()
		}
		if old, now := streams[0].ends.Load(), streams[1].ends.Load(); old != 0 || now != 1 {
			t.Errorf("the recall was sent %d times on the old stream, %d times on the new one", old, now)
		}
	})
}
