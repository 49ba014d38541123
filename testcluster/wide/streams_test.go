package wide

import (
	"testing"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// share runs a job on n clients, each of which moves size bytes, and returns their part of a rate.
func (c *cluster) share(rate float64, n int, size int64, do job) float64 {
	seconds, _ := c.together(n, false, do)
	return float64(int64(n)*size) / seconds / rate
}

func TestOneStream(t *testing.T) {
	const size = dfs.GiB
	limits := map[string]limit{"write": {least: 0.65}, "get": {least: 0.6}, "mount": {least: 0.6}}
	measure(t, hardware{}, limits, func(c *cluster) figures {
		got := figures{"write": c.share(linkRate, 1, size, c.put(size)), "get": c.share(linkRate, 1, size, c.get)}
		seconds, _ := c.together(1, true, c.cat(size))
		got["mount"] = size / seconds / linkRate
		return got
	})
}

func TestOneLongStream(t *testing.T) {
	suite.Later(t)
	const size = 4 * dfs.GiB
	measure(t, hardware{}, map[string]limit{"get": {least: 0.8}}, func(c *cluster) figures {
		c.together(1, false, c.put(size))
		return figures{"get": c.share(linkRate, 1, size, c.get)}
	})
}

func TestOneCodedStream(t *testing.T) {
	suite.Later(t)
	const size = dfs.GiB
	measure(t, hardware{}, map[string]limit{"get": {least: 0.6}}, func(c *cluster) figures {
		c.together(1, false, c.put(size))
		c.code(size)
		return figures{"get": c.share(linkRate, 1, size, c.get)}
	})
}

func TestOneStreamOnSSDs(t *testing.T) {
	suite.Later(t)
	const size = dfs.GiB
	limits := map[string]limit{"write": {least: 0.7}, "get": {least: 0.7}}
	measure(t, hardware{ssds: true}, limits, func(c *cluster) figures {
		return figures{"write": c.share(linkRate, 1, size, c.put(size)), "get": c.share(linkRate, 1, size, c.get)}
	})
}

func TestEightStreamsOnSixDisks(t *testing.T) {
	suite.Later(t)
	const clients, size = 8, 192 * dfs.MiB
	limits := map[string]limit{"write": {least: 0.75}, "read": {least: 0.65}}
	measure(t, hardware{disks: 1}, limits, func(c *cluster) figures {
		return figures{
			"write": c.share(servers*diskRate/replicas, clients, size, c.put(size)),
			"read":  c.share(servers*diskRate, clients, size, c.get),
		}
	})
}

func TestClientsShareAFile(t *testing.T) {
	suite.Later(t)
	const size, split, crowd = dfs.GiB, 128 * dfs.MiB, 32
	// Without prefetches, the splits get 0.47 of eight disks, and the crowd gets 0.49 of all links.
	limits := map[string]limit{"splits": {least: 0.7}, "disk bytes for splits": {most: 1.2}, "same bytes": {least: 0.48}}
	measure(t, hardware{}, limits, func(c *cluster) figures {
		c.together(1, false, c.put(size))
		seconds, read := c.together(size/split, false, func(cl *client.Client, i int) error { return c.readPart(cl, int64(i)*split, split) })
		return figures{
			"splits": size / seconds / (size / split * diskRate), "disk bytes for splits": float64(read) / size,
			"same bytes": c.share(servers*linkRate, crowd, split, func(cl *client.Client, _ int) error { return c.readPart(cl, 0, split) }),
		}
	})
}
