package chunkserver

// The first read of an idle chunk can skip activation, which costs a lease and a message to every
// other replica (docs/design/read-path.md). A mutation is acknowledged only when every replica
// of the configuration has it, and a replica accepts one only after Prepare. So a replica that had
// caught up in the current configuration, and was not prepared since, has every acknowledged
// mutation.

// tryBecomeReader makes this replica a reader if it had caught up in cfg, which the master has just
// confirmed, and reports whether it did. After a restart it fails, because a power failure may have
// cost the end of the log.
func (c *chunk) tryBecomeReader(cfg *chunkConfig, period uint64) bool {
	rep, err := c.open()
	if err != nil || rep.CaughtUpVersion() != cfg.version {
		return false
	}
	state, err := rep.State()
	if err != nil || state.Structural || state.Committed < state.LastSeq || state.TruncVersion < cfg.truncVersion {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.role != roleNone || c.primary.activating != nil || c.rep != rep || c.checkVersionLocked(cfg.version) != nil ||
		!c.srv.serving.holds(period, c.srv.boot.Now()) {
		return false
	}
	c.role, c.promised, c.activation, c.cfg, c.reader.currentIn = roleReader, cfg.version, 0, cfg, period
	c.run = run{ready: true, complete: true, localSeq: state.LastSeq, sentSeq: state.LastSeq, committed: state.LastSeq}
	return true
}
