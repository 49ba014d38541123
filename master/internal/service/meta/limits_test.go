package meta

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// TestOversizedHintIsDropped: what is only a hint is left out of the log, and fails no request.
func TestOversizedHintIsDropped(t *testing.T) {
	h := &dfsv1.MutationHeader{Session: 1, Seq: 1, Caller: &dfsv1.Caller{}, Covers: make([]uint64, 50_000)}
	if err := CheckHeader(h); err != nil || len(h.GetCovers()) > 0 {
		t.Errorf("50,000 covered inodes: %d stay, %v", len(h.GetCovers()), err)
	}
}
