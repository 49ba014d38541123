package mirrorcmd

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// The new files keep the link busy for longer than any timeout. The small calls that compare the
// old files must get through meanwhile.
func TestLinkSlowerThanTimeouts(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		const files, size = 4, dfs.MiB
		for i := range files {
			primary.do(primary.write(fmt.Sprint("/p/old", i), 0, size))
		}
		standby.round("")
		for i := range files {
			primary.do(primary.write(fmt.Sprint("/p/old", i), 0, 1), primary.write(fmt.Sprint("/p/new", i), 0, size))
		}
		primary.nodes.Net.SetRate(linkHost, 64*dfs.KiB)
		before := primary.carried()
		standby.round("")
		if got := primary.carried() - before; got > files*size*11/10 {
			t.Errorf("the link has carried %d bytes for %d", got, files*size)
		}
	})
}
