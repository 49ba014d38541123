package term

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// A leader whose disk had filled up at once refused an unlock for good, in the milliseconds before
// it handed over. The program got an I/O error.
func TestFullLeaderRefersToItsSuccessor(t *testing.T) {
	for successor, want := range map[string]error{"": dfserr.ErrNoSpace, "another": dfserr.ErrUnavailable} {
		space, err := kv.NewSpace(t.TempDir(), kv.SpaceOptions{Ballast: -1, Usage: func() (int64, int64, error) { return 1 << 40, 0, nil }})
		if err != nil {
			t.Fatal(err)
		}
		leader := &Term{Config: Config{Space: space}}
		leader.Disks.Store(&DiskStatus{Successor: successor})
		if _, err := leader.Propose(t.Context(), &dfsv1.Command{}); !errors.Is(err, want) {
			t.Errorf("with the successor %q: %v, want %v", successor, err, want)
		}
	}
}
