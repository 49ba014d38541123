package store

import "slices"

// idleChecks is how many calls of IndexIdle must find a log unchanged.
const idleChecks = 5

// IndexIdle closes the logs of the named disk that have no index footer, and have not grown during
// the last few calls. That syncs them and writes the footer, so that they need no scan after a
// crash. It skips garbage, and waits for no other disk.
func (s *Store) IndexIdle(name string) {
	d := s.diskNamed(name)
	if d == nil || d.hung() { // readers would wait for each footer
		return
	}
	s.mu.Lock()
	open := slices.DeleteFunc(slices.Clone(s.open), func(r *Replica) bool { return r.disk != d || r.garbage != nil })
	s.mu.Unlock()
	idle := slices.DeleteFunc(open, func(r *Replica) bool { return !r.countIdle() })
	if len(idle) == 0 {
		return
	}
	// Without space for its footer, a log that is being read would be closed and scanned every
	// minute. The log's own length serves as a generous estimate.
	free, _ := d.freeBeyond(d.reserved()) // 0 after an error
	idle = slices.DeleteFunc(idle, func(r *Replica) bool { return free < r.DiskBytes() })
	for batch := range slices.Chunk(idle, earlyBatch) {
		s.closeVictims(s.takeUnused(batch))
	}
}

// countIdle counts a call of IndexIdle, and reports whether the log should be closed. A corrupt log
// stays open, because only its open state records the damage.
func (r *Replica) countIdle() bool {
	o := r.logIfOpen()
	if o == nil || !o.appendMu.TryLock() {
		return false
	}
	defer o.appendMu.Unlock()
	o.mu.RLock()
	defer o.mu.RUnlock()
	o.idleFor++
	return o.idleFor > idleChecks && !o.footer && o.corrupt == nil && o.x.committed == o.x.lastSeq && r.disk.failed() == nil
}

// takeUnused is like victimLocked, for those of the given replicas that are open and not in use.
func (s *Store) takeUnused(replicas []*Replica) (victims []*Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range replicas {
		if i := slices.Index(s.open, r); i >= 0 && r.users == 0 {
			victims = append(victims, s.takeOpenLocked(i))
		}
	}
	return victims
}
