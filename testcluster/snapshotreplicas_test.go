package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// Tests of what snapshots mean for the chunkservers of a whole cluster.

// A limited client reads a chunk only in the state for which the master gave it a permit.
func TestChunkPermitNamesItsSnapshot(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		boss := asRoot(ctx, t, cl)
		defer boss.Close()
		ws1, leave := newSingle(ctx, t, cl, "ws1")
		defer leave()
		check(t, boss.WriteFile(ctx, "/f", make([]byte, 100_000), 0o644))
		_, err := boss.CreateSnapshot(ctx, "/", "s")
		check(t, err)
		var configs []*dfsv1.ChunkConfig
		for _, path := range []string{"f", ".snapshot/s/f"} {
			opened, err := ws1.master.Open(ctx, &dfsv1.OpenRequest{
				Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte(path)}, Read: true, Snapshots: true,
			})
			check(t, err)
			configs = append(configs, opened.GetChunks()[0])
		}
		s := configs[1].GetAsOf()
		for _, k := range configs {
			r := k.GetReplicas()[0]
			conn, err := ws1.pool.GetServer(r.GetAddr(), client.ServerID(r.GetServer()))
			check(t, err)
			server := dfsv1.NewChunkClient(conn)
			for _, asOf := range []uint64{0, s, s + 1} {
				stream, readErr := server.Read(ctx, &dfsv1.ReadRequest{Chunk: k.GetChunk(), Length: 100, Permit: r.GetPermit(), AsOf: asOf})
				if readErr == nil {
					_, readErr = stream.Recv()
				}
				_, planErr := server.ReadPlan(ctx, &dfsv1.ReadPlanRequest{Chunk: k.GetChunk(), WithoutLog: true, Permit: r.GetPermit(), AsOf: asOf})
				_, statErr := server.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: k.GetChunk(), Permit: r.GetPermit(), AsOf: asOf})
				for _, err := range []error{readErr, planErr, statErr} {
					if allowed := asOf == k.GetAsOf(); allowed && err != nil || !allowed && !errors.Is(err, dfserr.ErrNoPermit) {
						t.Errorf("as of %d with a permit for %d: %v", asOf, k.GetAsOf(), err)
					}
				}
			}
			_, err = server.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: k.GetChunk(), Permit: r.GetPermit(), AsOf: k.GetAsOf(), Exact: true, HoldWrites: true})
			wantErr(t, "a limited client pauses a primary", err, dfserr.ErrNoAccess)
		}
	})
}

// Snapshots of an unchanged file take no space on the chunkservers. Those of an overwritten file
// give it back without any further use of the file. A disk may keep a third more than it counts.
func TestSnapshotSpaceOnChunkservers(t *testing.T) {
	suite.Long(t)
	const size = 256 * dfs.KiB
	disks, on := disksOf(3, vfstest.NewMem)
	inMemory(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		defer c.Close()
		wantCopies := func(when string, want int64) {
			t.Helper()
			time.Sleep(time.Minute)
			for i, disk := range disks {
				if used := cl.ChunkserverFigures(i).Disks[0].Used; (used+size/8)/size != want {
					t.Fatalf("%s, chunkserver %d counts %d bytes as used, want %d copies of %d", when, i, used, want, size)
				}
				if capacity, free, err := disk.Usage(); err != nil || (capacity-free)/size > want+want/3 {
					t.Fatalf("%s, chunkserver %d uses %d bytes, want %d copies of %d (%v)", when, i, capacity-free, want, size, err)
				}
			}
		}
		check(t, c.Mkdir(ctx, "/d", 0o755))
		for i := range 4 {
			write(ctx, t, c, "/d/f", bytes.Repeat([]byte{byte(i)}, size), true)
			for _, name := range []string{"a", "b"} {
				_, err := c.CreateSnapshot(ctx, "/d", fmt.Sprint(name, i))
				check(t, err)
			}
		}
		wantCopies("with eight snapshots", 4)
		for _, step := range []struct {
			name string
			left int64
		}{{"b1", 4}, {"a1", 3}, {"a2", 3}, {"b2", 2}, {"b3", 2}} {
			check(t, c.DeleteSnapshot(ctx, "/d", step.name))
			wantCopies("without "+step.name, step.left)
			if got, err := c.ReadFile(ctx, "/d/.snapshot/a0/f"); err != nil || !bytes.Equal(got, make([]byte, size)) {
				t.Fatalf("without %s, the oldest snapshot has %d other bytes, %v", step.name, len(got), err)
			}
		}
	})
}
