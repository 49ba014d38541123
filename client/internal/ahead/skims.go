package ahead

import (
	"slices"
	"strings"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

// Skims remembers at most skimmedDirs directories, and skimmedPages pages of each.
const (
	skimmedDirs  = 64
	skimmedPages = 256
)

// Skims remembers the pages of large directories that were listed without attributes. If a program
// then looks up one name of a page, it probably wants all of them. The zero value is empty.
type Skims struct {
	mu   sync.Mutex
	dirs lru.Map[dfs.InodeID, *skim] // guarded by mu
}

type skim struct {
	pages []SkimmedPage
	again bool // the directory is listed repeatedly, and so is worth caching
}

// SkimmedPage has Count names in the range (After, Last].
type SkimmedPage struct {
	After, Last string
	Count       int
}

// Allowed reports whether a listing that has reached the name after may omit attributes. Only a
// directory's first listing may.
func (s *Skims) Allowed(dir dfs.InodeID, after string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.dirs.Use(dir)
	if d != nil && after == "" {
		d.again, d.pages = true, nil
	}
	return d == nil || !d.again
}

// Add records a page.
func (s *Skims) Add(dir dfs.InodeID, p SkimmedPage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.dirs.Use(dir)
	if d == nil {
		d = &skim{}
		s.dirs.PutWithin(skimmedDirs, dir, d)
	}
	p.Last = strings.Clone(p.Last) // It may share the memory of the whole page.
	d.pages = dfs.Latest(skimmedPages, d.pages, p)
}

// Take forgets and returns the page whose range has a name.
func (s *Skims) Take(dir dfs.InodeID, name string) (p SkimmedPage, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.dirs.Use(dir); d != nil {
		for i, p := range d.pages {
			if p.After < name && name <= p.Last {
				d.pages = slices.Delete(d.pages, i, i+1)
				return p, true
			}
		}
	}
	return p, false
}
