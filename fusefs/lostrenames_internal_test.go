package fusefs

import (
	"testing"
	"time"

	"dfs/fusefs/internal/kcache"
)

func TestOnlyTheRenamingThreadIsStopped(t *testing.T) {
	name, other := kcache.Location{Parent: 2, Name: "document"}, kcache.Location{Parent: 2, Name: "other"}
	for _, c := range []struct {
		what          string
		at            kcache.Location
		thread        uint32
		age           time.Duration
		lost, refused bool
	}{
		{"the editor", name, 7, 0, true, true},
		{"a committed rename", name, 7, 0, false, false},
		{"another thread", name, 8, 0, true, false},
		{"another name", other, 7, 0, true, false},
		{"much later", name, 7, 2 * renameMemory, true, false},
	} {
		var r recentRenames
		r.add(name, recentRename{7, time.Now().Add(-c.age)})
		for range 2 { // The editor first removes the name, and then tries to replace it.
			if err := r.check(c.at, c.thread, always(false), func(time.Time) (bool, error) { return c.lost, nil }); (err != nil) != c.refused {
				t.Errorf("%s: got %v", c.what, err)
			}
		}
	}
}

func always(answer bool) func() bool { return func() bool { return answer } }

// An editor renames its file to a backup, and a temporary file into its place. After a loss, it
// undoes both.
func TestHarmlessRequestKeepsTheRename(t *testing.T) {
	name, lost := kcache.Location{Parent: 2, Name: "document"}, func(time.Time) (bool, error) { return true, nil }
	var r recentRenames
	r.add(name, recentRename{7, time.Now()})
	if err := r.check(name, 7, always(true), lost); err != nil {
		t.Errorf("taking the free name: %v", err)
	}
	if err := r.check(r.lastOf(7), 7, always(false), lost); err == nil {
		t.Error("the editor can destroy the file after the loss")
	}
}
