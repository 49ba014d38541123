package fusefs_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/internal/suite"
)

// TestTimeOfUnrecordedWrites: a mount with unrecorded writes showed their time instead of one that
// another mount had set since, and could record another time at the close than it had shown.
func TestTimeOfUnrecordedWrites(t *testing.T) {
	suite.Long(t)
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	dir := filepath.Base(freshDir(t, a))
	past, future := time.Unix(5, 0), time.Now().AddDate(10, 0, 0)
	for _, c := range []struct {
		steps string    // after a first write; mount a does write, stat and own, and mount b the rest
		want  time.Time // zero: the present
	}{
		{"past", past},
		{"future", future},
		{"past write past", past},
		{"past write stat past", past},
		{"empty past", past},
		{"empty regrow past", past},
		{"own", past},
		{"own regrow", time.Time{}},
		{"own write", time.Time{}},
		{"empty", time.Time{}},
		{"regrow", time.Time{}},
		{"past write", time.Time{}},
		{"past stat write", time.Time{}},
		{"future write", time.Time{}},
		{"future stat write", time.Time{}},
		{"empty past write", time.Time{}},
	} {
		t.Run(c.steps, func(t *testing.T) {
			onA, onB := filepath.Join(a, dir, c.steps, "f"), filepath.Join(b, dir, c.steps, "f")
			must(t, os.Mkdir(filepath.Dir(onA), 0o777)) // a new directory allows write-back
			mtime := func(path string) time.Time {
				info, err := os.Stat(path)
				must(t, err)
				return info.ModTime()
			}
			f, err := os.Create(onA)
			must(t, err)
			defer f.Close()
			for step := range strings.FieldsSeq("write stat " + c.steps) {
				switch step {
				case "write":
					_, err = f.WriteAt(make([]byte, 120<<10), 0)
				case "stat":
					mtime(onA)
				case "own":
					err = os.Chtimes(onA, past, past)
				case "past":
					err = os.Chtimes(onB, past, past)
				case "future":
					err = os.Chtimes(onB, future, future)
				case "empty":
					err = os.Truncate(onB, 0)
				case "regrow":
					err = os.Truncate(onB, 200<<10)
				}
				must(t, err)
			}
			shown := mtime(onA)
			if c.want.IsZero() && time.Since(shown).Abs() > time.Hour || !c.want.IsZero() && !shown.Equal(c.want) {
				t.Errorf("the writer's mount shows %v", shown)
			}
			must(t, f.Close())
			if onA, onB := mtime(onA), mtime(onB); !onA.Equal(shown) || !onB.Equal(shown) {
				t.Errorf("the writer's mount showed %v; after the close it shows %v, and the other %v", shown, onA, onB)
			}
		})
	}
}
