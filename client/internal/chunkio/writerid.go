package chunkio

import (
	"math/rand/v2"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// A log remembers the recent requests of each writer id, and keeps them through compactions. If
// each open of a file had its own id, that table would outgrow a small file that is often updated.
// So the Writers of a client take turns with one id. Each begins a whole window after all earlier
// request numbers, and the replicas then forget the requests of its predecessors.
//
// Nobody needs those any more. They have all been answered, so none is sent again. And no write
// follows one that a power failure may have taken (Mutation.Follows), so a log that has the later
// request has the earlier ones too.

// turnsKept bounds sharedID.ended.
const turnsKept = 4096

// sharedID is the writer id of a client. Safe for concurrent use.
type sharedID struct {
	id uint64

	mu    sync.Mutex
	busy  map[dfs.ChunkID]bool         // guarded by mu: a Writer has outstanding requests with id
	ended lru.Map[dfs.ChunkID, uint64] // guarded by mu: the next request number of a chunk's last user
	next  uint64                       // guarded by mu: the highest value that ended has ever had
}

func newWriterID() uint64 { return 1 + rand.Uint64N(1<<64-2) }

// begin lets an idle Writer use the id for a chunk until it calls end, and returns its next request
// number. A Writer that has used the id before passes that number, and a new one passes 0. begin
// refuses if another Writer is using the id, or may have used it since.
func (s *sharedID) begin(chunk dfs.ChunkID, next uint64) (_ uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy[chunk] || next != 0 && next != s.ended.Peek(chunk) {
		return 0, false
	}
	s.busy[chunk] = true
	if next == 0 {
		next = s.next + dfs.WriterWindow
	}
	return next, true
}

// end follows the outcome of a Writer's last outstanding request.
func (s *sharedID) end(chunk dfs.ChunkID, next uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.busy, chunk)
	s.ended.PutWithin(turnsKept, chunk, next)
	s.next = max(s.next, next)
}

// beginRequestsLocked chooses the id for the requests of a Writer that has been idle. A Writer that
// has missed its turn keeps an id of its own from then on.
func (w *Writer) beginRequestsLocked() {
	shared := &w.x.writerID
	if w.id != shared.id {
		return
	}
	var ok bool
	if w.next, ok = shared.begin(w.loc.Chunk, w.next); !ok {
		w.id, w.next = newWriterID(), 1
	}
}

// endRequestsLocked follows the outcome of the last outstanding request.
func (w *Writer) endRequestsLocked() {
	if shared := &w.x.writerID; w.id == shared.id {
		shared.end(w.loc.Chunk, w.next)
	}
}
