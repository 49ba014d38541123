package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// The first chunk of a new file loses its only replica long before a scan would activate it. The
// second chunk is a hole, and must stay one.
func TestLossOfRecentChunk(t *testing.T) {
	const size = dfs.MinChunkSize
	for _, syncedBy := range []string{"fsync", "snapshot", "idleness", "nothing but closed"} {
		t.Run(syncedBy, func(t *testing.T) {
			withDirD(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
				time.Sleep(time.Minute) // the scans that follow the start are over
				f, err := c.CreateFile(ctx, "/d/f", os.O_RDWR|os.O_CREATE, 0o644, client.CreateOptions{Replication: 1, ChunkSize: size})
				check(t, err)
				defer f.Close()
				// With the last chunk first, no length that the leader learns proves the other.
				check(t, second(f.WriteAt(pattern(size, 1), 2*size)))
				check(t, second(f.WriteAt(pattern(size, 2), 0)))
				paths := []string{"/d/f"}
				switch syncedBy {
				case "fsync":
					check(t, f.Sync(ctx))
				case "snapshot":
					time.Sleep(time.Second)
					takeOfD(ctx, t, c, "s")
					paths = append(paths, "/d/.snapshot/s/f")
				case "nothing but closed":
					check(t, f.Close())
				case "idleness":
					time.Sleep(40 * time.Second)
				}
				time.Sleep(time.Second)
				all, err := c.Admin().Chunks(ctx, "/d/f")
				check(t, err)
				cl.kills(ctx, t, 0)
				check(t, cl.Disk(0).Remove(fmt.Sprintf("chunks/%02x/%s", uint8(all[0].Chunk), all[0].Chunk)))
				cl.starts(ctx, t, 0)
				time.Sleep(5 * time.Second)

				reader := cl.dial(ctx, t)
				defer reader.Close()
				totals, err := reader.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
				if err != nil || totals.MissingChunks != 1 {
					t.Errorf("fsck finds %d missing chunks, want 1; error %v", totals.MissingChunks, err)
				}
				for _, path := range paths {
					r, err := reader.Open(ctx, path)
					check(t, err)
					got, want := make([]byte, 2*size), append(make([]byte, size), pattern(size, 1)...)
					if _, err := r.ReadAt(got, size); err != nil || !bytes.Equal(got, want) {
						t.Errorf("the rest of %s has other bytes, or %v", path, err)
					}
					if _, err := r.ReadAt(got[:size], 0); err == nil {
						t.Errorf("the lost chunk of %s can be read", path)
					}
					check(t, r.Close())
				}
			})
		})
	}
}
