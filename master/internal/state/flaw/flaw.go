// Package flaw interprets what a chunkserver says about the condition of a log. No other part of
// the master decides by the state string or the flags of a ReplicaState. What a flaw means for a
// chunk also depends on its record and its other replicas, and package repairer judges that.
package flaw

import (
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Set is a set of flaws of one replica or fragment.
type Set uint16

const (
	NotValid   Set = 1 << iota // it is corrupt, is still catching up, or has an unknown state
	Corrupt                    // some of its bytes are bad; implies NotValid
	Unusable                   // even its contents and its end are unknown; implies Corrupt
	ReadOnly                   // its disk has failed
	Stale                      // its disk has missed writes, and it has not been compared since
	Torn                       // recovery has cut off a torn tail, and it has not caught up since
	Discarded                  // it is garbage, and stays only until its space is needed
	Uncompared                 // its server has not compared it with the other replicas since it started
	Former                     // it is a fragment of a stripe that may have been decoded
)

// Of returns the flaws of a log. A nil log has only NotValid.
func Of(log *dfsv1.ReplicaState) (s Set) {
	add := func(flaws Set, applies bool) {
		if applies {
			s |= flaws
		}
	}
	add(NotValid, log.GetState() != "valid")
	add(Corrupt, log.GetState() == "corrupt")
	add(NotValid|Corrupt|Unusable, log.GetUnusable())
	add(ReadOnly, log.GetDiskFailed())
	add(Stale, log.GetOld())
	add(Torn, log.GetTorn())
	add(Discarded, log.GetDiscarded())
	add(Uncompared, log.GetUncompared())
	add(Former, dfs.ChunkID(log.GetChunk()).IsStripe() && len(log.GetPins()) > 0)
	return s
}

// Any reports whether a log has any of some flaws.
func Any(log *dfsv1.ReplicaState, of Set) bool { return Of(log)&of != 0 }

// Valid reports whether a log is complete and not corrupt, whatever its disk's condition is.
func Valid(log *dfsv1.ReplicaState) bool { return !Any(log, NotValid) }
