package configs

import (
	"testing"

	"dfs/master/chunks"
)

// An activation that cannot read the chunk's record returns an empty one. That it lists no replica
// does not mean that all replicas are fenced.
func TestUnreadRecordIsNotFenced(t *testing.T) {
	if new(Coordinator).oldVersionsFenced(t.Context(), 1, &chunks.Record{}) {
		t.Error("a chunk counts as fenced although its replicas are unknown")
	}
}
