package files

// syncHabit notices that a file's writes are each followed by a Sync, as those of a log are. Then a
// write asks the replicas to sync by itself, in the same round trip, and the Sync finds that done.
// A write that is not followed by one after all has only taken longer.
type syncHabit struct {
	writes int // frames since the last Sync
	pairs  int // of one frame and one Sync, in an unbroken row
}

// habitual is how many pairs make a habit.
const habitual = 2

// wrote notes a frame, and reports whether a Sync is expected after it.
func (h *syncHabit) wrote() bool {
	if h.writes++; h.writes > 1 {
		h.pairs = 0
	}
	return h.pairs >= habitual
}

// synced notes a Sync.
func (h *syncHabit) synced() {
	if h.writes == 1 {
		h.pairs++
	}
	h.writes = 0
}

// toSync notes that a frame is about to be sent, and reports whether it is to be synced before it
// is acknowledged.
func (f *File) toSync() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.habit.wrote()
}
