package files

import (
	"testing"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// The client asks no primary about a write that the record requires, because the leader would have
// listed its loss.
func TestWhichWritesARecordRequires(t *testing.T) {
	const written = 5
	for name, test := range map[string]struct {
		recorded, tailOpen bool
		version            dfs.Version
		want               bool
	}{
		"a recorded write":                       {recorded: true, version: written, want: true},
		"the leader has not got its count":       {version: written},
		"the leader may have ignored its count":  {recorded: true, version: written + 1},
		"the leader may have refused its record": {recorded: true, version: written, tailOpen: true},
	} {
		w := riskyWrite{recorded: test.recorded, last: chunkio.Ack{Version: written}}
		if got := w.requiredBy(chunkio.Location{Version: test.version}, &dfsv1.Attr{TailOpen: test.tailOpen}); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
