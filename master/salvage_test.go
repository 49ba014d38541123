package master

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/master/restore"
)

// A salvaged backup was dated at the moment of the salvage, so a restore claimed to hold changes
// that the directory had lost.
func TestSalvageIsDatedAtItsLastChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t)
		time.Sleep(5 * time.Second)
		w.mkdir("last")
		changedAt := time.Now()
		w.close()
		time.Sleep(48 * time.Hour)

		var salvaged bytes.Buffer
		file := filepath.Join(t.TempDir(), "backup")
		lacks, err := restore.Salvage(t.Context(), w.cfg.Dir, t.TempDir(), "test", restore.Recipients{}, &salvaged)
		if err := errors.Join(lacks, err, os.WriteFile(file, salvaged.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
		h, err := Restore(t.Context(), RestoreConfig{Dir: t.TempDir(), File: file})
		if err != nil || h.Time.Sub(changedAt).Abs() > time.Second {
			t.Errorf("the backup is as of %v, but its last change was at %v (%v)", h.Time, changedAt, err)
		}
	})
}
