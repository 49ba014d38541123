package fsm

import (
	"sync"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/master/kv"
)

// Every hashInterval entries a replica records the hash of its state, for comparison with the other
// replicas at the same index. It keeps the last maxHashes.
const (
	hashInterval = 250
	maxHashes    = 4000
)

// stateHashes holds the state hashes recorded since this process started.
type stateHashes struct {
	mu     sync.Mutex
	latest dfs.Index             // guarded by mu
	at     map[dfs.Index]kv.Hash // guarded by mu
}

// record stores the state's hash if entry next is the first to be applied in its interval.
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

// LatestHash returns the latest recorded state hash and its index, which is 0 if there is none yet.
func (f *FSM) LatestHash() (dfs.Index, kv.Hash) {
	f.hashes.mu.Lock()
	defer f.hashes.mu.Unlock()
	return f.hashes.latest, f.hashes.at[f.hashes.latest]
}

// HashDiffers reports whether this replica has recorded a different hash for an index.
func (f *FSM) HashDiffers(at dfs.Index, hash []byte) bool {
	f.hashes.mu.Lock()
	defer f.hashes.mu.Unlock()
	own, ok := f.hashes.at[at]
	return ok && string(own.Bytes()) != string(hash)
}

// entriesBeforeHash returns how many of the consecutive entries to apply before the next hash is
// recorded.
func entriesBeforeHash(logs []*raft.Log) int {
	for i, l := range logs {
		if l.Index/hashInterval != logs[0].Index/hashInterval {
			return i
		}
	}
	return len(logs)
}
