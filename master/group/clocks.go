package group

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/cluster"
	"dfs/master/fsm"
	"dfs/master/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file tells the master's term.Timekeeper about the other servers and their clocks.

const (
	// sendTimeEvery is how often a follower announces itself only to compare clocks.
	sendTimeEvery = 5 * time.Second
	// recordTimeEvery is how often the leader compares the state's record of the time with its own
	// view.
	recordTimeEvery = 2 * time.Second
	// expectEvery is how often the leader looks for servers that have left the cluster.
	expectEvery = time.Minute
)

// voterOf returns the machine for which the server at addr votes, at the master at own.
func voterOf(addr, own string) string {
	machine := cluster.MachineOf(addr)
	if machine == cluster.MachineOf(own) || rpc.IsLoopback(addr) && !rpc.IsLoopback(own) {
		return term.OwnMachine
	}
	return machine
}

// compareClock compares the time with that of the last command, before this leader commits any.
func (n *Node) compareClock(context.Context) error {
	v, err := n.FSM.View()
	if err != nil {
		return err
	}
	defer v.Close()
	record, err := v.ClockRecord()
	n.Clocks.Lead(record)
	return err
}

// expectClocks lists the recorded servers, so that a leader which hears none of them does not take
// itself for the only machine.
func (l *Leader) expectClocks() error {
	v, err := l.View()
	if err != nil {
		return err
	}
	defer v.Close()
	masters, err := v.Masters()
	if err != nil {
		return err
	}
	servers, own := map[string]string{}, l.self.PublicAddr()
	for id, r := range masters {
		if id != l.ID && !r.GetRemoved() && r.GetLevel() >= fsm.LevelLosses { // earlier releases send no time
			servers["master "+FormatID(id)] = voterOf(r.GetAddr(), own)
		}
	}
	err = v.Servers(func(id dfs.ServerID, r *dfsv1.ServerRecord) bool {
		servers[id.String()] = voterOf(r.GetAddr(), own)
		return true
	})
	if err == nil {
		l.Clocks.Expect(servers)
	}
	return err
}

// RunClocks keeps the state's record of the time and the list of the servers that may vote on it
// current, until ctx ends.
func (l *Leader) RunClocks(ctx context.Context) {
	for listedAt := time.Now(); async.Sleep(ctx, recordTimeEvery) == nil; {
		_ = l.RecordTime(ctx) // the next round tries again
		if time.Since(listedAt) >= expectEvery {
			_ = l.expectClocks() // a failure of the store is handled elsewhere
			listedAt = time.Now()
		}
	}
}

// ChunkserverClock returns the function that takes the times in a chunkserver's heartbeats.
func (n *Node) ChunkserverClock(id dfs.ServerID, addr string) func(timeNs int64) {
	name, machine := id.String(), voterOf(addr, n.PublicAddr())
	return func(timeNs int64) { n.Clocks.Hear(name, machine, timeNs) }
}

// exchangeTime records the time of an accepted announcement, and returns the reply.
func (l *Leader) exchangeTime(r *dfsv1.AnnounceRequest) *dfsv1.AnnounceReply {
	l.Clocks.Hear("master "+FormatID(r.GetMaster()), voterOf(r.GetRecord().GetAddr(), l.self.PublicAddr()), r.GetTimeNs())
	if now, doubt := l.Clocks.Judge(0); doubt == "" {
		return &dfsv1.AnnounceReply{TimeNs: now.UnixNano()}
	}
	return &dfsv1.AnnounceReply{}
}

// ClockReport names the wrong clocks, and says whether what has an age may be deleted.
func (l *Leader) ClockReport(age time.Duration) *dfsv1.ClockReport {
	report, wrong := &dfsv1.ClockReport{}, l.Clocks.Wrong()
	_, report.Doubt = l.Clocks.Judge(age)
	for _, machine := range slices.Sorted(maps.Keys(wrong)) {
		name := cmp.Or(machine, cluster.MachineOf(l.self.PublicAddr()), "localhost")
		report.Wrong = append(report.Wrong, &dfsv1.ClockReport_Clock{Machine: name, AheadNs: int64(wrong[machine])})
	}
	return report
}
