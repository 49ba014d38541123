package repairer

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
)

// A replica counts only when the leader knows its defects, which it normally learns from the
// server's chunk report. After a change of leader all servers report, and a writer whose replica
// has failed cannot wait for that. The leader then asks the other members about this one chunk.

// answer is what a chunkserver process has said about one replica.
type answer struct {
	incarnation uint64
	defects     Defect
}

// MayReduceAsking is the check that every removal of a replica passes. It is MayReduceTo after a
// look at the ends of the logs, and waits for no chunk report. The caller holds the chunk's lock.
func (ds *Defects) MayReduceAsking(ctx context.Context, id dfs.ChunkID, r *chunks.Record, left []dfs.ServerID) bool {
	if _, unsure := ds.examineLogs(ctx, id, r, left); unsure {
		return false
	}
	ds.stopAwaitingUnsynced(id, r)
	return ds.MayReduceTo(id, r, left) || ds.mayReduceGiven(id, r, left, ds.askUnreported(ctx, id, r, left))
}

// askUnreported asks those of the servers that have sent no chunk report about their replicas of a
// chunk. It leaves out the servers that cannot tell yet or do not answer.
func (ds *Defects) askUnreported(ctx context.Context, id dfs.ChunkID, r *chunks.Record, servers []dfs.ServerID) map[dfs.ServerID]answer {
	answers := map[dfs.ServerID]answer{}
	for _, s := range servers {
		server, _ := ds.Fleet.Lookup(s)
		if server.Reported || !ds.Fleet.KnowsStaleDisks(s, server.Incarnation) {
			continue
		}
		state, err := ds.Calls.Stat(ctx, s, id)
		if err != nil && !records.IsGone(err) {
			continue
		}
		from := Reporter{Server: s, Complete: ds.Fleet.Complete(s)}
		d := ds.Judge(from, id, r, ReplicaFacts{
			Held: err == nil && !flaw.Any(state, flaw.Discarded), Stale: flaw.Any(state, flaw.Stale), ReadOnly: flaw.Any(state, flaw.ReadOnly),
		})
		if flaw.Any(state, flaw.Corrupt) {
			d |= DefectCorrupt
		}
		answers[s] = answer{server.Incarnation, d}
	}
	return answers
}

// Reporter is a chunkserver that says which replicas it has. Complete is from the start of its
// report, because the fleet forgets that fact if the heartbeat stream ends meanwhile.
type Reporter struct {
	Server   dfs.ServerID
	Complete bool      // the server's disks have everything ever written to them
	Since    dfs.Index // the first index that the process got from a master; 0 if unknown
	Listed   dfs.Index // the server made its list before any later command; 0 if unknown
}

// ReplicaFacts is what a chunkserver says about one replica.
type ReplicaFacts struct {
	Held     bool // it has the replica
	Stale    bool // the replica's disk has missed writes
	ReadOnly bool // the replica's disk has failed
}

// Judge returns the defects of a replica that a record lists. A chunk's only replica is never
// stale, because no other can be newer.
func (ds *Defects) Judge(from Reporter, id dfs.ChunkID, r *chunks.Record, facts ReplicaFacts) Defect {
	if !r.Stored() && !facts.Held { // an encode confirms each fragment once its stripe is complete
		return 0
	}
	onlyReplica := len(r.Replicas) == 1
	if facts.Held {
		var d Defect
		if facts.ReadOnly {
			d |= DefectReadOnly
		}
		if facts.Stale && !onlyReplica {
			d |= DefectStale
		}
		return d
	}
	if from.Listed != 0 && from.Listed < r.Birth { // the list says nothing about this chunk
		return ds.Of(id, from.Server) & (DefectReadOnly | DefectStale | DefectMissing)
	}
	from.Complete = from.Complete || ds.Fleet.CompleteFrom(from.Server, r.Birth)
	switch fresh, unsynced := ds.Fleet.Leases.Used(id); {
	case fresh:
		return 0
	case r.Born || unsynced && !from.Complete:
		return DefectMissing
	case onlyReplica && !ds.Fleet.MayHideLogs(from.Server, r.LogsSince()):
		return 0
	case from.Complete && from.Since != 0 && r.Birth > from.Since:
		// The server never had the replica. An acknowledgement needs every replica, so it lacks no
		// acknowledged write.
		return 0
	}
	return DefectStale // the replica may never have existed; comparing the others will show
}
