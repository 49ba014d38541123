// Package smallset provides a set for tables in which most sets have one member and a few have
// thousands. A small set costs little more than a slice, and no operation searches a large one.
package smallset

import "slices"

// maxSearched is the largest set that has no index.
const maxSearched = 16

// Set is a set whose order depends only on the calls that built it. The zero value is empty. It is
// not safe for concurrent use.
type Set[T comparable] struct {
	members []T
	index   map[T]int // each member's position; nil until there are more than maxSearched
}

// Len returns the number of members.
func (s *Set[T]) Len() int { return len(s.members) }

// Members returns the members. The slice is valid until the set changes.
func (s *Set[T]) Members() []T { return s.members }

// Add adds v, unless it is a member.
func (s *Set[T]) Add(v T) {
	if s.find(v) >= 0 {
		return
	}
	s.members = append(s.members, v)
	switch {
	case s.index != nil:
		s.index[v] = len(s.members) - 1
	case len(s.members) > maxSearched:
		s.index = make(map[T]int, len(s.members))
		for i, member := range s.members {
			s.index[member] = i
		}
	}
}

// Remove removes v, if it is a member. A set that becomes empty frees its memory.
func (s *Set[T]) Remove(v T) {
	i, last := s.find(v), len(s.members)-1
	if i < 0 {
		return
	}
	if last == 0 {
		*s = Set[T]{}
		return
	}
	s.members[i] = s.members[last]
	if s.index != nil {
		s.index[s.members[i]] = i
		delete(s.index, v)
	}
	s.members = slices.Delete(s.members, last, last+1)
}

// find returns the position of v, or -1.
func (s *Set[T]) find(v T) int {
	if s.index == nil {
		return slices.Index(s.members, v)
	}
	if i, ok := s.index[v]; ok {
		return i
	}
	return -1
}
