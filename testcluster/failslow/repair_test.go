package failslow

import (
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// knownLink is a network whose driver tells the link's speed.
type knownLink struct {
	rpc.Network
	rate int64
}

func (n knownLink) LinkRate() int64 { return n.rate }

func TestRepairLeavesClientsAShareOfTheLink(t *testing.T) {
	suite.Later(t)
	const rate = thinLink
	known := onChunkservers(func(s *chunkserver.Config) { s.Network = knownLink{s.Network, rate} })
	run(t, hardware{servers: 3, disks: 4, linkRate: rate, adjust: known}, func(c *cluster) {
		// The streams' windows would hold all of this little data at once.
		check(t, c.admin.Admin().SetSettings(c.ctx, map[string]string{"repair_copies": "1"}))
		data := randomBytes(thinFile)
		var paths []string
		c.restart(0, func() {
			time.Sleep(15 * time.Second)
			paths = c.writeFiles("/data", 144, data)
		})
		used := func(span time.Duration) float64 {
			_, before := c.Net.Carried(testcluster.ChunkserverHost(0))
			time.Sleep(span)
			_, after := c.Net.Carried(testcluster.ChunkserverHost(0))
			return float64(after-before) / rate / span.Seconds()
		}
		l := c.start(1, c.syncedFiles(8*dfs.KiB, time.Second/2))
		time.Sleep(15 * time.Second)
		shared := used(20 * time.Second)
		l.stop()
		time.Sleep(15 * time.Second)
		alone := used(5 * time.Second)
		if t.Logf("repair uses %.0f %% of the link beside a client, and %.0f %% alone", 100*shared, 100*alone); shared > 0.75 || alone < 0.8 {
			t.Error("want about half, and about all")
		}
		time.Sleep(30 * time.Second)
		c.wantIntact(paths, data)
	})
}
