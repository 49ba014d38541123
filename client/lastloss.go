package client

// LastLoss returns a number that changes whenever a write-back directory change is lost, and is 0
// before the first. SyncDir reports a loss to only one caller. Concurrent callers can compare this
// number before their changes and after SyncDir instead.
func (i Inodes) LastLoss() uint64 { return i.c.pending.LastLoss() }
