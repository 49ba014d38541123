package failslow

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// A dead chunkserver is the yardstick for the slow ones.
func TestDeadChunkserver(t *testing.T) {
	suite.Later(t)
	t.Run("new files", func(t *testing.T) {
		run(t, hardware{linkRate: 5e6 / 8}, func(c *cluster) {
			c.start(2, c.newFiles(dfs.MiB/2)).keeps(0.5, func() { check(c.t, c.KillChunkserver(c.ctx, 0)) })
		})
	})
	t.Run("random reads", func(t *testing.T) {
		run(t, hardware{}, func(c *cluster) {
			data := randomBytes(4 * dfs.MiB)
			reads := c.randomReads(c.writeFiles("/data", 10, data), data, 4*dfs.KiB)
			c.start(1, reads).keeps(0.7, func() { check(c.t, c.KillChunkserver(c.ctx, 0)) })
		})
	})
}
