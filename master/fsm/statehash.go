package fsm

import (
	"sync"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/master/kv"
)

// Every sumEvery entries a replica notes the hash of its state, so that it can be compared with
// those of other replicas at the same index. The last maxSums are kept.
const (
	hashInterval = 250
	maxHashes    = 4000
)

// stateHashes has the hashes of states that were passed since this process began.
type stateHashes struct {
	mu     sync.Mutex
	latest dfs.Index             // guarded by mu
	at     map[dfs.Index]kv.Hash // guarded by mu
}

// record keeps the hash of the state before an entry is applied, if that is the first one of
// sumEvery.
func (s *stateHashes) record(db *kv.DB, next dfs.Index) {
	at := next / hashInterval * hashInterval
	applied, hash, _ := db.State()
	if applied >= at {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = map[dfs.Index]kv.Hash{}
	}
	s.latest, s.at[at] = at, hash
	delete(s.at, at-maxHashes*hashInterval)
}

// Sum returns the latest index at which the state's hash was noted, and the hash; 0: none was yet.
func (f *FSM) Sum() (dfs.Index, kv.Hash) {
	f.hashes.mu.Lock()
	defer f.hashes.mu.Unlock()
	return f.hashes.latest, f.hashes.at[f.hashes.latest]
}

// Differs reports whether the state had another hash at an index, as far as that is known.
func (f *FSM) Differs(at dfs.Index, hash []byte) bool {
	f.hashes.mu.Lock()
	defer f.hashes.mu.Unlock()
	own, ok := f.hashes.at[at]
	return ok && string(own.Bytes()) != string(hash)
}

// entriesBeforeHash returns how many of these entries, which follow one another, come before the next hash
// is noted.
func entriesBeforeHash(logs []*raft.Log) int {
	for i, l := range logs {
		if l.Index/hashInterval != logs[0].Index/hashInterval {
			return i
		}
	}
	return len(logs)
}
