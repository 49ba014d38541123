package store

import (
	"slices"

	"dfs/internal/dfs"
)

// This file releases the states of deleted snapshots, and counts the bytes that the others need.

// recountRetained scans the log to count exactly what its pinned states need, if it has any.
func (o *openLog) recountRetained() {
	o.mu.RLock()
	if len(o.x.pinned) == 0 || o.ended != nil || o.corrupt != nil {
		o.mu.RUnlock()
		return
	}
	log, end, drops, pins, before := o.log.acquire(), o.x.end, o.drops, o.x.pins, slices.Clone(o.x.pinned)
	o.mu.RUnlock()
	defer o.releaseLog(log)
	exact, err := log.rebuild(end)
	if err != nil {
		o.markCorruptIf(log, err)
		return
	}
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	x, n := o.x, len(before)
	if o.ended != nil || o.drops != drops || len(exact.pinned) == 0 || slices.Equal(exact.pinned, before) {
		return
	}
	if !slices.Equal(exact.pins, pins) || !x.pins.includes(pins) || len(x.pinned) < n { // A pin has gone meanwhile.
		o.r.countLater()
		return
	}
	o.mu.Lock()
	exact.pinned[len(exact.pinned)-1].retained += x.pinned[n-1].retained - before[n-1].retained
	x.pinned, x.retained = append(exact.pinned, x.pinned[n:]...), 0
	for _, s := range x.pinned {
		x.retained += s.retained
	}
	o.updateDead(longAgo())
	o.mu.Unlock()
	if o.footer { // It has the old counts, and any record removes it.
		_ = o.markSyncedLocked(x.synced, x.syncedSeq) // A failed disk has been marked.
	}
}

// Release is for a replica that has left its configuration, and so gets no SetVersion. pins are
// those of the chunk's configuration v, and the replica gives up the states that none of them
// needs. It keeps its version and its present state. A replica whose version is not below v ignores
// the call, because it may know of later pins.
func (r *Replica) Release(v dfs.Version, pins []dfs.Index) error {
	if !r.onDisk().hasHadPins() { // so the log need not be opened
		return nil
	}
	o, err := r.beginAppend()
	if err != nil {
		return err
	}
	defer r.endAppend(o)
	x := o.x
	// Pins above the replica's version need only its present state.
	kept := slices.DeleteFunc(pinSet{}.with(pins), func(pin dfs.Index) bool { return pin == 0 || pin > dfs.Index(x.version) })
	if x.version >= v || kept.includes(x.pins) {
		return nil
	}
	rec, payload := kept.record(x.version, x.lastSeq)
	return o.appendPinsLocked(&rec, payload, kept)
}

// hasHadPins returns false only if no log on the disk has ever had a pin.
func (d *disk) hasHadPins() bool {
	d.layoutMu.Lock()
	defer d.layoutMu.Unlock()
	return d.layout >= pinsLayout
}
