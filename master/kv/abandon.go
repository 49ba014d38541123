package kv

import "dfs/internal/dfserr"

// Abandon simulates the death of the process: every later call fails, and Close, which must follow,
// writes no clean-shutdown marker.
func (db *DB) Abandon() {
	_ = db.fail(dfserr.Errorf(dfserr.ErrClosed, "metadata store %s was abandoned", db.dir))
}
