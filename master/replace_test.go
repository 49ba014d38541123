package master

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestReplace has an empty machine replace one of three chunkservers. It is refused while the old
// one is alive or has the only copy of something. No chunk depends on the id when it registers.
func TestReplace(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		defer w.keepAlive(w.session)()
		old, other, third := w.servers[0], w.servers[1], w.servers[2]
		var inodes []uint64
		for _, name := range []string{"a", "b", "c", "d"} {
			ino, c := w.newChunk(name, 1000)
			if err := w.commit(ino, c, 1000, true); err != nil {
				t.Fatal(err)
			}
			inodes = append(inodes, ino)
		}
		refused := func(node, want string) {
			t.Helper()
			s, refusal, err := w.m.leader.Load().replicas.BeginReplacement(w.ctx(), node)
			if s != nil || err != nil || !strings.Contains(refusal, want) {
				t.Fatalf("replace %s: %v, %q, %v; want %q", node, s, refusal, err, want)
			}
		}
		refused("nobody", "unknown chunkserver")
		refused("cs1", "'dfs admin drain 0000000000000001'")
		old.kill()
		time.Sleep(5 * time.Second)
		refused(old.addr(), "declares it dead after 1m0s")
		time.Sleep(2 * time.Minute) // chunks with unsynced data have got other primaries
		var before []string
		for _, ino := range inodes {
			before = append(before, fmt.Sprint(ids(w.config(ino, 0))))
		}
		if !slices.ContainsFunc(before, func(list string) bool { return strings.Contains(list, fmt.Sprint(old.id)) }) {
			t.Fatalf("no chunk has a replica on the dead chunkserver any more: %v", before)
		}
		other.kill()
		third.kill()
		time.Sleep(2 * time.Second)
		refused("1", "have no complete replica on any other live chunkserver")
		for i, ino := range inodes {
			if now := fmt.Sprint(ids(w.config(ino, 0))); now != before[i] {
				t.Fatalf("a refusal has changed a chunk's replicas from %s to %s", before[i], now)
			}
		}
		other.back()
		third.back()
		w.eventually("the others", 10*time.Second, func() bool { return other.serving() && third.serving() })

		s, refusal, err := w.m.leader.Load().replicas.BeginReplacement(w.ctx(), "1")
		if err != nil || refusal != "" || uint64(s.ID) != old.id {
			t.Fatalf("replace: %v, %q, %v", s, refusal, err)
		}
		for _, ino := range inodes {
			if c := w.config(ino, 0); slices.Contains(ids(c), old.id) || len(ids(c)) != 2 {
				t.Errorf("a chunk counts on %v", ids(c))
			}
		}
		// The old machine comes back just now.
		old.back()
		time.Sleep(3 * time.Second)
		if old.serving() {
			t.Fatal("the old chunkserver has registered while its place is being taken")
		}
		old.kill()
		s.End(true)
		empty := w.addServer(1)
		w.servers = w.servers[1:] // the newcomer has its id
		w.eventually("copies on the new machine", time.Minute, func() bool { return empty.count() == 4 && len(ids(w.config(inodes[3], 0))) == 3 })
		w.whole(inodes, 1000)
		if r := w.reportOf(empty); r.GetState() != "live" || len(w.report().GetServers()) != 3 {
			t.Errorf("the report has %v", w.report().GetServers())
		}
	})
}

// A replacement at another address was refused as a clone with old disks.
func TestReplaceAtAnotherAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(1)
		old, rs := w.servers[0], w.m.leader.Load().replicas
		noted := &dfsv1.NotedCommand{Notes: []*dfsv1.NotedCommand_Note{{Server: old.id, Index: 1}}}
		if err := rs.Records.Commit(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_Noted{Noted: noted}}); err != nil {
			t.Fatal(err)
		}
		old.kill()
		time.Sleep(2 * time.Minute)
		hello := &dfsv1.HeartbeatRequest{Server: old.id, Addr: "elsewhere:1", Incarnation: 77, Number: 1}
		if err := w.registerOnce(hello); !errors.Is(err, dfserr.ErrServerConflict) {
			t.Errorf("a clone gets %v", err)
		}
		s, refusal, err := rs.BeginReplacement(w.ctx(), "1")
		if s == nil {
			t.Fatal(refusal, err)
		}
		s.End(true)
		_ = w.registerOnce(hello) // the leader refuses one attempt, which may be the old server's
		if err := w.registerOnce(hello); err != nil {
			t.Errorf("the replacement gets %v", err)
		}
	})
}

// oneHeartbeat is a heartbeat stream that ends after its first request.
type oneHeartbeat struct {
	grpc.ServerStream
	ctx   context.Context
	first *dfsv1.HeartbeatRequest
}

func (s *oneHeartbeat) Context() context.Context         { return s.ctx }
func (s *oneHeartbeat) Send(*dfsv1.HeartbeatReply) error { return nil }

func (s *oneHeartbeat) Recv() (req *dfsv1.HeartbeatRequest, err error) {
	if req, s.first = s.first, nil; req == nil {
		err = io.EOF
	}
	return req, err
}

// registerOnce registers a chunkserver that leaves at once.
func (w *world) registerOnce(hello *dfsv1.HeartbeatRequest) error {
	ctx, cancel := context.WithCancel(w.ctx())
	defer cancel()
	return w.m.leader.Load().replicas.Reports.Heartbeat(&oneHeartbeat{ctx: ctx, first: hello})
}
