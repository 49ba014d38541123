package store

import (
	"slices"
	"sort"

	"dfs/internal/dfs"
)

// Retention says how many bytes of a chunk a replica keeps for its pins. It counts the chunk's
// bytes, without the log's headers and checksums.
type Retention struct {
	// Alone has an entry for each pin: the bytes that the release of only that pin would free. It
	// is 0 for a pin that shares its state with another pin or with the present.
	Alone map[dfs.Index]int64
	// Total is the bytes that the release of all pins would free. It exceeds the sum of Alone by
	// the bytes that several pins need.
	Total int64
	// Present is the written bytes of the chunk's present state, which neither Alone nor Total
	// includes. The store cannot tell whether a file or only snapshots need them.
	Present int64
}

// Retained measures what the pins of the last SetVersion keep. It scans the log at most once, and
// shares that scan with reads of snapshots. Its errors are those of ReadAt.
func (r *Replica) Retained() (Retention, error) {
	o, err := r.acquire()
	if err != nil {
		return Retention{}, err
	}
	defer r.release()
	o.mu.RLock()
	if err := o.checkIntactLocked(); err != nil {
		o.mu.RUnlock()
		return Retention{}, err
	}
	x, log, drops := o.x, o.log.acquire(), o.drops
	pins, end, layered := x.pins, x.end, x.pins.between(0, x.newest)
	out := Retention{Alone: make(map[dfs.Index]int64, len(pins)), Present: x.extents.live}
	o.mu.RUnlock()
	defer o.releaseLog(log)
	for _, pin := range pins {
		out.Alone[pin] = 0
	}
	if !layered {
		return out, nil
	}
	t, err := o.timeline(log, drops, end, allVersions)
	if err != nil {
		return Retention{}, err
	}
	out.count(t, pins)
	return out, nil
}

// count applies the layers in order, and charges each overwritten byte to the pins whose states end
// between the layer that wrote it and the one that overwrites it.
func (out *Retention) count(t *timeline, pins pinSet) {
	pins = slices.DeleteFunc(slices.Clone(pins), func(pin dfs.Index) bool { return len(t.state(pin)) == 0 })
	var present extentMap
	var old []extent
	// ends has, for each pin that the loop has passed, where its state ends in the log.
	var ends []int64
	overwrite := func(off, end int64) {
		old = present.overlapping(old[:0], off, end)
		for _, e := range old {
			n := min(e.end, end) - max(e.off, off)
			first := sort.Search(len(ends), func(i int) bool { return ends[i] > e.pos })
			if first < len(ends) {
				out.Total += n
			}
			if first == len(ends)-1 {
				out.Alone[pins[first]] += n
			}
		}
		present.remove(off, end)
	}
	for i := range t.layers {
		y := &t.layers[i]
		for len(ends) < len(pins) && len(t.state(pins[len(ends)])) == i {
			ends = append(ends, y.logOff)
		}
		for _, hole := range y.holes {
			overwrite(hole.Off, hole.End())
		}
		for e := range y.extents.all() {
			overwrite(e.off, e.end)
			present.insert(*e)
		}
	}
}
