package pending

import "time"

// LastLoss returns a number that changes with each lost directory change, or 0 if there was none.
func (l *Log) LastLoss() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.lastLoss
}

// noteLossLocked changes LastLoss. It uses the time, because a successor would repeat a count.
func (q *changeQueue) noteLossLocked() {
	q.lastLoss = max(q.lastLoss+1, uint64(time.Now().UnixNano()))
}
