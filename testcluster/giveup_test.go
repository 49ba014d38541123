package testcluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// A deleted file has one replica of each chunk, and one chunkserver is gone for good. The first
// snapshot was taken while the file was open, so only the replicas knew its length.
func TestGiveUpChunksOfSnapshots(t *testing.T) {
	suite.Long(t)
	withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
		const size, count = dfs.MinChunkSize, 8
		data := pattern(count*size-100, 1)
		f, err := c.CreateFile(ctx, "/d/f", os.O_RDWR|os.O_CREATE, 0o644, client.CreateOptions{Replication: 1, ChunkSize: size})
		check(t, err)
		check(t, second(f.Write(data)))
		check(t, f.Sync(ctx))
		takeOfD(ctx, t, c, "open")
		check(t, f.Close())
		takeOfD(ctx, t, c, "closed")
		all, err := c.Admin().Chunks(ctx, "/d/f")
		check(t, err)
		gone := all[count-1].Replicas[0]
		lost := slices.DeleteFunc(slices.Clone(all), func(k client.ChunkInfo) bool { return k.Replicas[0].Server != gone.Server })
		if len(lost) == count {
			t.Fatal("all chunks are on one server")
		}
		refused := func(want string) {
			t.Helper()
			if _, err := c.Admin().GiveUpChunk(ctx, lost[0].Chunk, client.GiveUpOptions{}); !isRefusal(err, want) {
				t.Fatalf("got %v, want a refusal with %q", err, want)
			}
		}
		refused("has a replica that can be read")
		victim := cl.index(t, gone.Server)
		cl.kills(ctx, t, victim)
		time.Sleep(20 * time.Second)
		refused("Start it again")
		time.Sleep(11 * time.Minute)
		refused("a file still has it")
		check(t, c.Remove(ctx, "/d/f"))
		time.Sleep(time.Minute)
		if err := c.Admin().RemoveChunkserver(ctx, gone.Server, client.RemoveChunkserverOptions{}); !errors.Is(err, client.ErrRefused) {
			t.Fatalf("forget: %v", err)
		}
		got, err := c.Admin().RevertFile(ctx, "/d/.snapshot/closed/f", client.RevertOptions{})
		if !isRefusal(err, "--give-up "+lost[0].Chunk.String()) || !isRefusal(err, got[0].Refusal) {
			t.Errorf("revert: %+v, %v", got, err)
		}
		wantTotals := func(missingChunks, missingFiles, givenUp int) {
			t.Helper()
			time.Sleep(10 * time.Second)
			options := client.FsckOptions{IncludeSnapshots: true, ListGivenUp: true, PageSize: 1}
			totals, err := c.Admin().Fsck(ctx, "/", options, func(f client.Finding) error {
				if f.Problem == client.GivenUp {
					givenUp--
				}
				if !f.Ownerless || f.Path != "/d/.snapshot/closed/f" {
					t.Errorf("fsck finds %+v", f)
				}
				return nil
			})
			check(t, err)
			report, err := c.Admin().ClusterReport(ctx)
			check(t, err)
			if n := int64(missingChunks); totals.MissingChunks != n || report.Missing != n || totals.MissingFiles != int64(missingFiles) || givenUp != 0 {
				t.Errorf("fsck has %+v and the report %d missing chunks, want %d; %d given up are not listed", totals, report.Missing, n, givenUp)
			}
		}
		giveUpAll := func(plan bool) (awaited []client.Remnant) {
			for _, k := range lost {
				if awaited, err = c.Admin().GiveUpChunk(ctx, k.Chunk, client.GiveUpOptions{DryRun: plan}); err != nil {
					t.Fatalf("give up %s: %v", k.Chunk, err)
				}
			}
			return awaited
		}
		if awaited := giveUpAll(true); len(awaited) != 1 || awaited[0].Server != gone.Server {
			t.Errorf("the plan names %+v", awaited)
		}
		wantTotals(len(lost), 1, 0)
		waited := make(chan error, 1)
		go func() { waited <- second(c.Stat(ctx, "/d/.snapshot/open/f")) }()
		time.Sleep(100 * time.Millisecond) // the leader is asking for the length
		giveUpAll(false)
		if err := <-waited; err != nil {
			t.Errorf("stat while the last chunk is given up: %v", err)
		}
		giveUpAll(false)
		wantTotals(0, 0, len(lost))
		if err := c.Admin().RemoveChunkserver(ctx, gone.Server, client.RemoveChunkserverOptions{}); err != nil {
			t.Errorf("forget: %v", err)
		}
		check(t, cl.KillMaster(ctx)) // the next one remembers no lengths
		check(t, cl.StartMaster(ctx))
		cl.starts(ctx, t, victim)
		time.Sleep(time.Minute)
		reader := cl.dial(ctx, t)
		defer reader.Close()
		for _, path := range []string{"/d/.snapshot/open/f", "/d/.snapshot/closed/f"} {
			f, err := reader.Open(ctx, path)
			check(t, err)
			for _, k := range all {
				got := make([]byte, 1000)
				if _, err := f.ReadAt(got, k.Index*size); k.Replicas[0].Server == gone.Server {
					wantErr(t, path, err, client.ErrSnapshotLost, "accepted the loss")
				} else if err != nil || !bytes.Equal(got, data[k.Index*size:][:len(got)]) {
					t.Errorf("chunk %d of %s has other bytes, or %v", k.Index, path, err)
				}
			}
			check(t, f.Close())
			wantProblems(ctx, t, reader, path)
			wantErr(t, "restore", second(reader.Restore(ctx, path, "/d/back", client.RestoreOptions{})), client.ErrSnapshotLost)
			wantErr(t, "the restored file", second(reader.Stat(ctx, "/d/back")), client.ErrNotExist)
		}
	})
}
