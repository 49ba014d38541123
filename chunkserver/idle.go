package chunkserver

// The first read of a chunk that nobody uses need not wake it, which takes a lease for its primary
// and a message to every other replica (docs/adr/0007-activation.md). A mutation is
// acknowledged only when every replica of the configuration has it, and none takes one before it
// was prepared. So a replica that was in step with the present configuration, and that nobody has
// prepared since, has all that was ever acknowledged.

// tryBecomeReader makes this replica a reader, if it was in step with a configuration that the master has
// just confirmed, and reports whether it is. After a start that is not known: the end of a log may
// have gone with the power.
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
	if c.role != roleNone || c.activating != nil || c.rep != rep || c.checkVersionLocked(cfg.version) != nil || !c.srv.serving.holds(period, c.srv.boot.Now()) {
		return false
	}
	c.role, c.promised, c.activation, c.cfg, c.currentIn = roleReader, cfg.version, 0, cfg, period
	c.run = run{ready: true, complete: true, localSeq: state.LastSeq, sentSeq: state.LastSeq, committed: state.LastSeq}
	return true
}
