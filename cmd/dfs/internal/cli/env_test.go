package cli

import (
	"testing"

	"dfs/internal/conf"
)

func TestFilesAtOnceFitTheMemory(t *testing.T) {
	for memory, want := range map[conf.Size]int{0: 16, 16 << 20: 1, 128 << 20: 4, 1 << 40: 16} {
		if got := (&Env{Memory: func() conf.Size { return memory }}).FilesAtOnce(16); got != want {
			t.Errorf("%d bytes allow %d files, want %d", memory, got, want)
		}
	}
}
