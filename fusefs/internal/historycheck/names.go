package historycheck

import (
	"errors"
	"io/fs"
	"slices"
)

// The calls in a directory must be linearizable, with two liberties that ext4 takes too: a listing
// looks at each name by itself, and link(2) finds its source before it makes the new name.

// Names is the number of names that the programs compete for.
const Names = 4

// maxLanes bounds the programs, times the names that a listing of each looks at concurrently.
const maxLanes = 8 * Names

// position is a state of the search for an order of the calls.
type position struct {
	names  [Names]uint64    // the inode of each, or 0
	done   [maxLanes]uint16 // how many calls of each lane have taken effect
	source [maxLanes]uint64 // what the lane's next call has found in its first step
}

// search looks for an order. A lane is a sequence of calls that do not overlap.
type search struct {
	lanes [maxLanes][]*Call
	tried map[position]bool
	stuck *Call // the latest call that had to come next

	twoRenames bool // allows that exception
}

// CheckNames returns the first fault in the history of a directory that was empty at first. No
// inode number may be used twice.
func CheckNames(calls []*Call) []Fault {
	s := &search{tried: map[position]bool{}}
	for _, c := range byBeginning(calls) {
		lane := c.Program*Names + c.Name
		s.lanes[lane] = append(s.lanes[lane], c)
	}
	if s.completes(position{}) {
		return nil
	}
	fault := Fault{Call: s.stuck, Problem: "no order of the calls explains it", Exception: TwoRenames}
	if s.tried, s.twoRenames = map[position]bool{}, true; !s.completes(position{}) {
		fault.Call, fault.Exception = s.stuck, ""
	}
	return []Fault{fault}
}

// completes reports whether the remaining calls have an order that explains their results.
func (s *search) completes(p position) bool {
	if s.tried[p] {
		return false
	}
	s.tried[p] = true
	var next [maxLanes]*Call
	var first *Call // to end
	for lane, calls := range s.lanes {
		if int(p.done[lane]) < len(calls) {
			if next[lane] = calls[p.done[lane]]; first == nil || next[lane].End < first.End {
				first = next[lane]
			}
		}
	}
	if first == nil {
		return true
	}
	if s.stuck == nil || first.End > s.stuck.End {
		s.stuck = first
	}
	for lane, c := range next {
		if c == nil || c.Begin > first.End {
			continue
		}
		if after := p; s.twoRenames && c.Kind == Rename && c.Errno == 0 && p.source[lane] == 0 && s.racesAnotherMount(c) {
			if after.source[lane] = p.names[c.Name]; s.completes(after) {
				return true
			}
		}
		if after := p; after.step(lane, c) {
			// A call that changes nothing loses nothing by coming first.
			if ok := s.completes(after); ok || c.Kind != Rename && after.names == p.names && after.source == p.source {
				return ok
			}
		}
	}
	return false
}

// racesAnotherMount reports whether another mount has given a file the target of a rename
// meanwhile.
func (s *search) racesAnotherMount(rename *Call) bool {
	return slices.ContainsFunc(slices.Concat(s.lanes[:]...), func(c *Call) bool {
		return (c.Kind == Rename || c.Kind == Link) && c.Mount != rename.Mount && c.Target == rename.Target && c.Overlaps(rename)
	})
}

// step lets a call take effect, and reports whether that gives its result.
func (p *position) step(lane int, c *Call) bool {
	found, succeeded := p.names[c.Name], c.Errno == 0
	absent, exists := errors.Is(c.Errno, fs.ErrNotExist), errors.Is(c.Errno, fs.ErrExist)
	if c.Kind == Link && p.source[lane] == 0 && found != 0 {
		p.source[lane] = found
		return true
	}
	p.done[lane]++
	switch source := p.source[lane]; {
	case source != 0 && c.Kind == Rename:
		p.source[lane] = 0
		return p.names[c.Target] == source
	case source != 0:
		if p.source[lane] = 0; p.names[c.Target] != 0 && exists {
			return true
		}
		if !slices.Contains(p.names[:], source) {
			return absent
		}
		succeeded = succeeded && p.names[c.Target] == 0
		p.names[c.Target] = source
	case c.Kind == Create && found != 0:
		return exists
	case c.Kind == Create:
		p.names[c.Name] = c.Inode
	case found == 0:
		return absent
	case c.Kind == Lookup:
		return succeeded && c.Inode == found
	case c.Kind == Unlink:
		p.names[c.Name] = 0
	case c.Kind == Rename && p.names[c.Target] != found:
		p.names[c.Name], p.names[c.Target] = 0, found
	}
	return succeeded
}
