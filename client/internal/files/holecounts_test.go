package files

import (
	"testing"

	"dfs/client/internal/chunkio"
)

// A chunk whose only acknowledgement answered a retry must be reported too, or it stays unborn.
func TestRetriedWriteIsCounted(t *testing.T) {
	w := new(chunkio.IO).NewWriter(chunkio.Location{Chunk: 7})
	f := &File{inode: &inode{chunks: map[int64]*openChunk{0: {writer: w, usable: true}}}}
	f.ackedLocked(0, w, chunkio.Result{Version: 5, Seq: 1, Synced: true})
	if counts, _ := f.takeCounts(); len(counts) != 1 || counts[0].GetChunkLength() == 0 || counts[0].GetVersion() != 0 {
		t.Errorf("the counts are %v", counts)
	}
}
