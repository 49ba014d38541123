package group

import (
	"context"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each voter measures itself, and exchanges the results with the other voters. Both the request and
// the reply carry them, so a master whose port is blocked still takes part. Every voter reaches its
// own verdicts (verdicts.go), so a new leader has them at once.

const (
	// surveyEvery is how often a round begins, and surveyTimeout bounds the calls of one.
	surveyEvery   = time.Second
	surveyTimeout = 500 * time.Millisecond
	// vitalsMemory is how long a master's vitals count.
	vitalsMemory = 5 * time.Second
	// pingMemory is how long a chunkserver's ping counts. One ping may be lost.
	pingMemory = 5 * dfs.PingInterval / 2
	// maxPings bounds the remembered chunkservers.
	maxPings = 100_000
)

// survey is what a master knows about the condition of the voters.
type survey struct {
	mu       sync.Mutex
	voters   standings                  // guarded by mu, as all below
	pingedAt map[dfs.ServerID]time.Time // the last ping of each chunkserver
	history  history
	stranded stranded
}

// Pinged records that a chunkserver reaches this master.
func (n *Node) Pinged(id dfs.ServerID) {
	n.survey.mu.Lock()
	defer n.survey.mu.Unlock()
	if len(n.survey.pingedAt) < maxPings {
		n.survey.pingedAt[id] = time.Now()
	}
}

// ExchangeVitals records the vitals of another voter, and returns this master's, which may be nil.
func (n *Node) ExchangeVitals(theirs *dfsv1.MasterVitals) *dfsv1.MasterVitals {
	id := FormatID(theirs.GetMaster())
	other := id != n.raft.ID() && slices.ContainsFunc(n.voters(), func(m raftlog.Member) bool { return m.ID == id })
	n.survey.mu.Lock()
	defer n.survey.mu.Unlock()
	if other {
		n.survey.voters.hear(id, theirs)
	}
	return n.survey.voters[n.raft.ID()].MasterVitals
}

// standings returns a copy of the voters' standings.
func (n *Node) standings() standings {
	n.survey.mu.Lock()
	defer n.survey.mu.Unlock()
	return maps.Clone(n.survey.voters)
}

// SurveyLoop keeps the standings current until the process ends.
func (n *Node) SurveyLoop() {
	var own *dfsv1.MasterVitals
	for beganAt := time.Now(); async.Sleep(n.ctx, surveyEvery-time.Since(beganAt)) == nil; {
		beganAt = time.Now()
		next := &dfsv1.MasterVitals{Master: n.Dir.Identity.Node, SyncNs: own.GetSyncNs(), Idle: true}
		if voters := n.voters(); len(voters) > 1 && n.moves.welcome.Load() { // a clone must not speak for its original
			nearest, cpuWait := n.callVoters(voters, own)
			next.RoundTripNs, next.LoopbackNs, next.LiveServers = int64(nearest), int64(cpuWait), int64(n.LiveServers())
		}
		if took, busy := n.raft.TakeAppendTime(); busy {
			next.SyncNs, next.Idle = max(1, int64(took)), false
		}
		own = next
		_, leader := n.raft.Leader()
		n.survey.endRound(own, leader)
	}
}

// endRound completes this master's vitals, publishes them, and updates the verdicts.
func (s *survey) endRound(own *dfsv1.MasterVitals, leader string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.pingedAt, func(_ dfs.ServerID, at time.Time) bool { return time.Since(at) > pingMemory })
	own.PingedBy, own.StrandedClient = int64(len(s.pingedAt)), s.stranded.from(leader)
	own.SinceTransferNs, own.SinceHandoverNs = int64(time.Since(s.history.transferAt)), int64(time.Since(s.history.handoverAt))
	s.voters.hear(FormatID(own.GetMaster()), own)
	s.voters.judge()
}

// callVoters exchanges vitals with all voters, and returns the round trip to the nearest other one,
// and the wait for CPU time. nearest is 0 unless all others answer: a silent one may be nearer.
func (n *Node) callVoters(voters []raftlog.Member, own *dfsv1.MasterVitals) (nearest, cpuWait time.Duration) {
	records := ByName(n.Addresses())
	others := slices.DeleteFunc(voters, func(m raftlog.Member) bool { return m.ID == n.raft.ID() })
	trips := make([]time.Duration, len(others))
	var calls sync.WaitGroup
	for i, m := range others {
		calls.Go(func() { trips[i] = n.callVoter(records[m.ID].GetAddr(), own) })
	}
	cpuWait = measureCPUWait()
	calls.Wait()
	return slices.Min(trips), cpuWait
}

// measureCPUWait returns the delay of about as many wake-ups as a call needs. A call to this master
// itself would also include the delays of its network, and so excuse them.
func measureCPUWait() (wait time.Duration) {
	const (
		wakeUps = 8
		slack   = 1500 * time.Microsecond // A master's timers may be this late on an idle machine.
	)
	for range wakeUps {
		dueAt := time.Now().Add(time.Millisecond)
		<-time.After(time.Millisecond)
		runtime.Gosched() // a timer's goroutine goes ahead of those that wait
		if late := time.Since(dueAt); late > slack {
			wait += late
		}
	}
	return wait
}

// callVoter returns the time that one exchange takes, or 0 if it fails.
func (n *Node) callVoter(addr string, own *dfsv1.MasterVitals) time.Duration {
	ctx, cancel := context.WithTimeout(n.ctx, surveyTimeout)
	defer cancel()
	conn, err := n.Pool.Get(addr)
	if err != nil {
		return 0
	}
	sentAt := time.Now()
	reply, err := dfsv1.NewClusterClient(conn).Survey(ctx, &dfsv1.SurveyRequest{ClusterId: uint64(n.Dir.Identity.Cluster), Vitals: own})
	if err != nil {
		return 0
	}
	n.ExchangeVitals(reply.GetVitals())
	return max(1, time.Since(sentAt))
}
