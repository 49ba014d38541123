package masters

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// witnessTimeout bounds a call of Witness. By then the leader has committed the intents.
	witnessTimeout = time.Second
	// A voter is late once it has taken lateFactor times as long as the leader, and at least
	// minLateness longer. Less than that is the noise of scheduling.
	lateFactor  = 3
	minLateness = time.Millisecond
)

// voters is what a leader has said about the masters that vote.
type voters struct {
	leader uint64
	all    []*dfsv1.Voter
}

// Witnesses reports whether the cluster has several masters that take this client's intents. Only
// they take the contents of files too.
func (m *Conn) Witnesses() bool { return m.witnesses.Load() }

// WitnessFailures returns how many calls of Witness have failed while Witnesses was true.
func (m *Conn) WitnessFailures() int64 { return m.unwitnessed.Load() }

// Witness sends intents to all voters at once, and returns the leader's reply if each has logged
// them in the leader's term. Every later leader then has them (docs/design/intents.md). It calls
// late if a follower is slow, and keeps waiting. It makes only one attempt.
func (m *Conn) Witness(ctx context.Context, req *dfsv1.WitnessRequest, late func()) (_ *dfsv1.WitnessReply, err error) {
	defer func() {
		if err != nil && m.Witnesses() {
			m.unwitnessed.Add(1)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	if m.Permits.needed() {
		m.Permits.attach(req)
	}
	followers := witnessCalls{m: m, req: req, replies: map[uint64]chan witnessResult{}}
	followers.ask(ctx, m.voters.Load())
	began := time.Now()
	leader, err := m.witnessAt(ctx, m.leader.Choose().Addr(), req)
	if err != nil {
		return nil, err
	}
	if len(leader.GetVoters()) == 0 {
		return nil, dfserr.Errorf(dfserr.ErrNotLeader, "master %016x", leader.GetMaster())
	}
	timer := time.AfterFunc(max((lateFactor-1)*time.Since(began), minLateness), late)
	defer timer.Stop()
	now := &voters{leader.GetMaster(), leader.GetVoters()}
	m.voters.Store(now)
	followers.ask(ctx, now) // those that the client did not know
	for _, v := range now.followers() {
		r := <-followers.replies[v.GetMaster()]
		if r.err != nil {
			return nil, r.err
		}
		if r.reply.GetMaster() != v.GetMaster() || r.reply.GetTerm() != leader.GetTerm() {
			return nil, dfserr.Errorf(dfserr.ErrBusy, "the master at %s does not follow this leader", v.GetAddr())
		}
	}
	return leader, nil
}

func (v *voters) followers() []*dfsv1.Voter {
	if v == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(v.all), func(one *dfsv1.Voter) bool { return one.GetMaster() == v.leader })
}

func (m *Conn) witnessAt(ctx context.Context, addr string, req *dfsv1.WitnessRequest) (*dfsv1.WitnessReply, error) {
	cc, err := m.cfg.Pool.GetCalls(addr, m.expectedCluster(addr))
	if err != nil {
		return nil, err
	}
	return dfsv1.NewMasterClient(cc).Witness(ctx, req)
}

// witnessCalls are the calls that send one request to the followers.
type witnessCalls struct {
	m       *Conn
	req     *dfsv1.WitnessRequest
	replies map[uint64]chan witnessResult // by master
}

type witnessResult struct {
	reply *dfsv1.WitnessReply
	err   error
}

// ask calls the followers that it has not called yet. The calls end with ctx.
func (w *witnessCalls) ask(ctx context.Context, list *voters) {
	for _, v := range list.followers() {
		if w.replies[v.GetMaster()] != nil {
			continue
		}
		result := make(chan witnessResult, 1)
		w.replies[v.GetMaster()] = result
		go func() {
			reply, err := w.m.witnessAt(ctx, v.GetAddr(), w.req)
			result <- witnessResult{reply, err}
		}()
	}
}
