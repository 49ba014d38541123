package replicas

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/chunks"
)

// A replica counts only when the leader knows its defects, which it normally learns from the
// server's chunk report. After a change of leader all servers report, and a writer whose replica
// has failed cannot wait for that. The leader then asks the other members about this one chunk.

// answer is what a chunkserver process has said about one replica.
type answer struct {
	incarnation uint64
	defects     defect
}

// askUnreported asks those of the servers that have sent no chunk report about their replicas of a
// chunk. It leaves out the servers that cannot tell yet or do not answer.
func (rs *Replicas) askUnreported(ctx context.Context, id dfs.ChunkID, r *chunks.Record, servers []dfs.ServerID) map[dfs.ServerID]answer {
	answers := map[dfs.ServerID]answer{}
	for _, s := range servers {
		server, _ := rs.fleet.lookup(s)
		if server.Reported || !rs.fleet.knowsStaleDisks(s, server.Incarnation) {
			continue
		}
		state, err := rs.statReplica(ctx, s, id)
		if err != nil && !isGone(err) {
			continue
		}
		from := reporter{server: s, complete: rs.fleet.complete(s)}
		d := rs.judge(from, id, r, replicaFacts{held: err == nil && !state.GetDiscarded(), stale: state.GetOld(), readOnly: state.GetDiskFailed()})
		if state.GetUnusable() || state.GetState() == "corrupt" {
			d |= defectCorrupt
		}
		answers[s] = answer{server.Incarnation, d}
	}
	return answers
}

// knowsStaleDisks reports whether a chunkserver process knows which of its disks have missed
// writes. It learns that from the first reply to its heartbeats.
func (f *fleet) knowsStaleDisks(id dfs.ServerID, incarnation uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.registrations[id]
	return s != nil && s.incarnation == incarnation && (!s.mayLackWrites || s.hasReply.Load())
}
