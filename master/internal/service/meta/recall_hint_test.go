package meta

import (
	"os"
	"path/filepath"
	"testing"

	"dfs/internal/dfs"
)

func TestRecalledFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), recalledFile)
	read := func(cluster dfs.ClusterID, want dfs.Index) {
		t.Helper()
		if got, err := readRecalled(file, cluster); got != want || err != nil {
			t.Errorf("read %d, %v, want %d", got, err, want)
		}
	}
	read(7, 0)
	for _, index := range []dfs.Index{1 << 40, 5} { // a shorter one after a longer
		if err := writeRecalled(file, 7, index); err != nil {
			t.Fatal(err)
		}
		read(7, index)
	}
	read(8, 0) // of another cluster
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for i := range whole {
		damaged := append([]byte(nil), whole...)
		damaged[i] ^= 1
		for _, content := range [][]byte{damaged, whole[:i]} {
			if err := os.WriteFile(file, content, 0o600); err != nil {
				t.Fatal(err)
			}
			read(7, 0)
		}
	}
}
