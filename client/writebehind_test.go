package client

import (
	"testing"

	"dfs/internal/dfs"
)

// Rights that one command has granted, with files made together, have one number. The master is
// asked about each of them when a stream begins: else the client would never be sure again of what
// is on its way under the others.
func TestRightsOfOneNumber(t *testing.T) {
	table := newBehindTable(nil)
	for id := dfs.InodeID(1); id <= 3; id++ {
		in, right := newOpenInode(id, dfs.DefaultChunkSize), &behindRight{inode: id, number: 7}
		in.behind.flights = map[uint64]*behindFlight{}
		table.open[id] = in
		for range 2 {
			table.flightLocked(in, right, 0, 1)
		}
	}
	asked := map[uint64]int{}
	for _, d := range table.beginStream(nil) {
		asked[d.GetInode()]++
	}
	if len(asked) != 3 || asked[1] != 1 || asked[2] != 1 || asked[3] != 1 {
		t.Errorf("asked about, by inode: %v", asked)
	}
}
