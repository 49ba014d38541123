package ahead

import (
	"testing"
	"time"

	"dfs/internal/dfs"
)

func TestMisses(t *testing.T) {
	// fetch is a page that becomes due.
	type fetch struct {
		pause  time.Duration // before the first miss
		misses int           // of which the last makes it due
		after  string
		result Page
	}
	more, end, failed := Page{Last: "m", Total: 300}, Page{Last: "z", End: true, Total: 300}, Page{}
	for name, fetches := range map[string][]fetch{
		"each page follows the last": {{misses: 3, result: more}, {misses: 3, after: "m", result: Page{Last: "t"}}, {misses: 3, after: "t"}},
		"each pass costs four times the last": {
			{misses: 3, result: end}, {misses: 12, result: more}, {misses: 12, after: "m", result: end}, {misses: 48},
		},
		"a failure starts a new pass": {{misses: 3, result: more}, {misses: 3, after: "m", result: failed}, {misses: 12}},
		"the price has a limit": {
			{misses: 3},
			{misses: 12},
			{misses: 48},
			{misses: 192},
			{misses: 768},
			{misses: 3072},
			{misses: 12288},
			{misses: largestDir},
			{misses: largestDir},
		},
		"the largest directory": {{misses: 3, result: Page{Last: "m", Total: largestDir}}, {misses: 3, after: "m"}},
		"a huge directory":      {{misses: 3, result: Page{Last: "m", Total: largestDir + 1}}, {misses: largestDir}},
		"a minute keeps the price": {
			{misses: 3, result: end}, {pause: missesLast, misses: 12, result: end}, {pause: missesLast, misses: 48},
		},
		"a longer pause resets the price":    {{misses: 3, result: end}, {pause: missesLast + 1, misses: 3}},
		"a longer pause resets the position": {{misses: 3, result: more}, {pause: missesLast + 1, misses: 3}},
	} {
		t.Run(name, func(t *testing.T) {
			var m Misses
			now := time.Unix(1, 0)
			for i, f := range fetches {
				now = now.Add(f.pause)
				if misses, after := missUntilDue(&m, 7, now); misses != f.misses || after != f.after {
					t.Fatalf("page %d is due after %d misses and follows %q, want %d and %q", i, misses, after, f.misses, f.after)
				}
				m.Fetched(7, f.result, now)
			}
		})
	}
}

// missUntilDue returns 0 misses if no page becomes due.
func missUntilDue(m *Misses, dir dfs.InodeID, now time.Time) (misses int, after string) {
	for n := range 2 * largestDir {
		if after, due := m.Missed(dir, now); due {
			return n + 1, after
		}
	}
	return 0, ""
}

func TestMissesFetchOnePageAtATime(t *testing.T) {
	var m Misses
	now := time.Unix(1, 0)
	missUntilDue(&m, 7, now)
	if misses, _ := missUntilDue(&m, 7, now); misses != 0 {
		t.Errorf("a second page is due after %d misses, while the first is in flight", misses)
	}
	if misses, _ := missUntilDue(&m, 8, now); misses != missesPerPage {
		t.Errorf("another directory needs %d misses, want %d", misses, missesPerPage)
	}
}

func TestMissesAreBounded(t *testing.T) {
	var m Misses
	now := time.Unix(1, 0)
	missUntilDue(&m, 1, now)
	for dir := range dfs.InodeID(missedDirs) {
		m.Missed(2+dir, now)
	}
	m.Fetched(1, Page{Last: "m"}, now) // it was forgotten meanwhile
	if misses, after := missUntilDue(&m, 1, now); m.dirs.Len() != missedDirs || misses != missesPerPage || after != "" {
		t.Errorf("%d directories are known, and the oldest is due after %d misses at %q", m.dirs.Len(), misses, after)
	}
}
