package files

// syncPredictor notices that a file's writes are each followed by a Sync, as those of a log are. Then a
// write asks the replicas to sync by itself, in the same round trip, and the Sync finds that done.
// A write that is not followed by one after all has only taken longer.
type syncPredictor struct {
	writes int // frames since the last Sync
	pairs  int // of one frame and one Sync, in an unbroken row
}

// pairsToPredict is how many pairs make a habit.
const pairsToPredict = 2

// wrote notes a frame, and reports whether a Sync is expected after it.
func (h *syncPredictor) wrote() bool {
	if h.writes++; h.writes > 1 {
		h.pairs = 0
	}
	return h.pairs >= pairsToPredict
}

// synced notes a Sync.
func (h *syncPredictor) synced() {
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
	return f.predictor.wrote()
}
