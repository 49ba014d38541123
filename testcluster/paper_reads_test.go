package testcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestPaperReads: each client reads random regions of 4 MiB, from a set of files or from one chunk.
func TestPaperReads(t *testing.T) {
	suite.Later(t)
	onPaperCluster(t, func(ctx context.Context, t *testing.T, p *paperCluster) {
		const region, fileSize = 4 * dfs.MiB, 2 * dfs.DefaultChunkSize
		var files []string
		for i, c := range p.clients {
			files = append(files, fmt.Sprint("/f", i))
			writeMarked(ctx, t, c, files[i], fileSize)
		}
		writeMarked(ctx, t, p.clients[0], "/hot", dfs.DefaultChunkSize)
		time.Sleep(5 * time.Second) // all replicas learn that the writes are committed

		// regions returns a workload that reads from files of the given size.
		regions := func(count int, paths []string, size int64) func(int, *client.Client) error {
			return func(i int, c *client.Client) error {
				random, buf := rand.New(rand.NewPCG(1, uint64(i))), make([]byte, region)
				for range count {
					if err := readMarked(ctx, c, paths[random.IntN(len(paths))], buf, random.Int64N(size/region)*region); err != nil {
						return err
					}
				}
				return nil
			}
		}
		p.measure(t, paperWorkload{
			name: "read", clients: 1, each: 16 * region, limit: paperLink, want: 0.9,
			run: regions(16, files, fileSize),
		})
		// The share is about 0.71, and varies with the clients' random seeds.
		p.measure(t, paperWorkload{
			name: "read", clients: paperHosts, each: 32 * region, limit: paperHosts * paperLink, want: 0.65,
			run: regions(32, files, fileSize),
		})
		p.measure(t, paperWorkload{
			name: "read one chunk", clients: paperHosts, each: 8 * region, limit: paperReplicas * paperLink, want: 0.9,
			run: regions(8, []string{"/hot"}, dfs.DefaultChunkSize),
		})
	})
}

// readMarked opens a file that writeMarked has made, fills buf from off, and checks the marks.
func readMarked(ctx context.Context, c *client.Client, path string, buf []byte, off int64) error {
	f, err := c.Open(ctx, path)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.ReadAt(buf, off); err != nil {
		return err
	}
	_, err = (&markChecker{off: off, reached: func(int64) error { return nil }}).Write(buf)
	return err
}
