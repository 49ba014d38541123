package master

// applyExpulsions applies the current state's expulsions. Chunkservers get them with their next
// heartbeats.
func (l *leader) applyExpulsions() error {
	if l.authority == nil {
		return nil
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	defer v.Close()
	list, err := l.authority.ApplyExpulsions(v)
	if err == nil {
		l.admissions.Store(&list)
	}
	return err
}
