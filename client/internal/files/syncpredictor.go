package files

// syncPredictor detects that each write to a file is followed by a Sync, as in a log. Writes then
// ask the replicas to sync in the same round trip, and the Sync finds nothing left to do. A wrong
// prediction only makes the write slower.
type syncPredictor struct {
	writes int // frames since the last Sync
	pairs  int // consecutive pairs of one frame and one Sync
}

// pairsToPredict is the number of pairs after which a Sync is predicted.
const pairsToPredict = 2

// wrote records a frame, and reports whether a Sync is predicted after it.
func (p *syncPredictor) wrote() bool {
	if p.writes++; p.writes > 1 {
		p.pairs = 0
	}
	return p.pairs >= pairsToPredict
}

// synced records a Sync.
func (p *syncPredictor) synced() {
	if p.writes == 1 {
		p.pairs++
	}
	p.writes = 0
}

// toSync records that a frame is about to be sent, and reports whether the replicas should sync it
// before they acknowledge it.
func (f *File) toSync() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.predictor.wrote()
}
