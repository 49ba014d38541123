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
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/term"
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
	if err != nil {
		return err
	}
	n.Clocks.Lead(record)
	if justRestored(record, v.Index()) {
		n.Clocks.Restored()
	}
	return nil
}

// justRestored reports whether a state at an index was restored after its last command. Its index
// is then beyond the one that a restore at that command's time would have chosen. That can also
// hold later, if the restore chose an index ahead of the clock, but the record then has its jump.
func justRestored(r *dfsv1.ClockRecord, index dfs.Index) bool {
	commandAt := time.Unix(0, r.GetTimeNs())
	return dfs.ClockIndex(commandAt) <= index && dfs.RestoredBetween(dfs.Index(r.GetJumpedIndex()), commandAt, index)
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
		if id != l.ID && !r.GetRemoved() {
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
// Containers share the clock of their machine, so they have one vote between them.
func (n *Node) ChunkserverClock(h cluster.Hello, machine string) func(timeNs int64) {
	if voterOf(h.Addr, n.PublicAddr()) == term.OwnMachine || n.BootID != "" && h.MachineID == n.BootID {
		machine = term.OwnMachine
	}
	return func(timeNs int64) { n.Clocks.Hear(h.Server.String(), machine, timeNs) }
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
	now, doubt := l.Clocks.Judge(age)
	report.Doubt, report.TrashDelayNs = doubt, int64(now.Sub(l.Clocks.Downtime().Cutoff(age, now))-age)
	for _, machine := range slices.Sorted(maps.Keys(wrong)) {
		name := cmp.Or(machine, cluster.MachineOf(l.self.PublicAddr()), "localhost")
		report.Wrong = append(report.Wrong, &dfsv1.ClockReport_Clock{Machine: name, AheadNs: int64(wrong[machine])})
	}
	return report
}
