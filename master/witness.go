package master

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/intents"
	"dfs/master/internal/service/meta"
	dfsv1 "dfs/proto/dfs/v1"
)

// Every voter logs the clients' intents, whether or not it leads (docs/design/intents.md).

const (
	// dropIntentsEvery is how often a master that has intents compares them with its state.
	dropIntentsEvery = 100 * time.Millisecond
	// A new leader waits collectGrace for further voters once one has given it its intents. If none
	// does, it asks again after collectPause, for up to collectTimeout.
	collectGrace   = 50 * time.Millisecond
	collectPause   = 20 * time.Millisecond
	collectTimeout = 3 * time.Second
)

func (s masterService) Witness(ctx context.Context, r *dfsv1.WitnessRequest) (reply *dfsv1.WitnessReply, err error) {
	if err := s.checkNotFailed(); err != nil {
		return nil, err
	}
	l := s.leader.Load()
	if l != nil {
		reply, err = l.meta.Witness(ctx, r, s.group.Voters)
	} else {
		reply, err = &dfsv1.WitnessReply{}, meta.Witness(ctx, s.intents, s.fsm, r)
	}
	if err != nil {
		return nil, err
	}
	async.Wake(s.witnessed)
	// The order matters: if this master leads a later term, it has the intents by then.
	reply.Master, reply.Term = s.dir.Identity.Node, s.node.Term()
	if l != nil {
		err = s.leads(l)
	}
	return reply, err
}

func (s masterService) StoreContent(ctx context.Context, r *dfsv1.StoreContentRequest) (*dfsv1.StoreContentReply, error) {
	return forward(ctx, s.Master, r, metaOf, (*meta.Service).StoreContent)
}

// dropDoneIntentsLoop drops the intents that the leader or their clients have committed.
func (m *Master) dropDoneIntentsLoop() {
	for {
		for len(m.intents.Sessions()) > 0 {
			if async.Sleep(m.ctx, dropIntentsEvery) != nil {
				return
			}
			if v, err := m.fsm.View(); err == nil { // a failure of the store is handled elsewhere
				meta.DropDoneIntents(m.intents, v)
				v.Close()
			}
		}
		if err := m.intents.Trim(); err != nil {
			m.log.Debug("cannot empty the file of intents", "error", err)
		}
		select {
		case <-m.witnessed:
		case <-m.ctx.Done():
			return
		}
	}
}

func (s clusterService) CollectIntents(r *dfsv1.CollectIntentsRequest, stream grpc.ServerStreamingServer[dfsv1.CollectedIntent]) error {
	if err := s.checkOrigin(stream.Context(), r.GetClusterId()); err != nil {
		return err
	}
	if term := s.node.Term(); term < r.GetTerm() {
		return dfserr.Errorf(dfserr.ErrBusy, "this master is still in term %d, and not in %d", term, r.GetTerm())
	}
	for _, session := range s.intents.Sessions() {
		for _, in := range slices.DeleteFunc(s.intents.Of(session), func(in intents.Intent) bool { return !in.Witnessed }) {
			if err := stream.Send(&dfsv1.CollectedIntent{Session: uint64(session), Number: in.Number, Inode: uint64(in.Inode), Data: in.Data}); err != nil {
				return err
			}
		}
	}
	return nil
}

// collectIntents adds the other voters' intents to those of a new leader. Its own are complete
// unless it has lost power, which it cannot always tell.
func (m *Master) collectIntents(ctx context.Context) error {
	others := slices.DeleteFunc(m.group.Voters(), func(v *dfsv1.Voter) bool { return v.GetMaster() == m.dir.Identity.Node })
	if len(others) == 0 {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var answered sync.Once
	complete := false
	for _, voter := range others {
		wg.Go(func() {
			for m.collectFrom(asking, voter.GetAddr()) != nil {
				if async.Sleep(asking, collectPause) != nil {
					return
				}
			}
			answered.Do(func() {
				complete = true
				time.AfterFunc(collectGrace, cancel)
			})
		})
	}
	if wg.Wait(); complete {
		return nil
	}
	if _, err := m.node.ReadBarrier(ctx); err != nil { // It is more likely that this master is cut off.
		return err
	}
	m.log.Warn("no other master answers at its address for clients; if this one has just lost power, files that were closed then may be lost")
	return nil
}

func (m *Master) collectFrom(ctx context.Context, addr string) error {
	conn, err := m.pool.Get(addr)
	if err != nil {
		return err
	}
	stream, err := dfsv1.NewClusterClient(conn).CollectIntents(ctx, &dfsv1.CollectIntentsRequest{ClusterId: uint64(m.ClusterID()), Term: m.node.Term()})
	for err == nil {
		var c *dfsv1.CollectedIntent
		if c, err = stream.Recv(); err == nil {
			// The leader commits the intent at once, so it does not matter if its disk is full.
			_ = m.intents.Merge(intents.Intent{
				Session: dfs.SessionID(c.GetSession()), Number: c.GetNumber(), Inode: dfs.InodeID(c.GetInode()), Data: c.GetData(), Witnessed: true,
			})
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
