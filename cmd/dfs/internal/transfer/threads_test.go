package transfer

import (
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
)

func TestThreadsFitTheMemory(t *testing.T) {
	for memory, want := range map[conf.Size]int{0: FilesInFlight, 16 << 20: 1, 128 << 20: 4, 1 << 40: FilesInFlight} {
		if got := defaultThreads(&cli.Env{Memory: func() conf.Size { return memory }}); got != want {
			t.Errorf("%d bytes allow %d threads, want %d", memory, got, want)
		}
	}
}
