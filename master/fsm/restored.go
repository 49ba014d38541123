package fsm

// RestoredAt returns the index at which the state was last restored from a backup, or 0.
func (r *reader) RestoredAt() (uint64, error) {
	c, err := r.cluster()
	return c.GetRestoredAt(), err
}
