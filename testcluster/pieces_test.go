package testcluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLargeWriteOverlapsHops: a write that its caller waits for takes little longer than one hop,
// unless the chunkservers take only whole frames, as older ones do.
func TestLargeWriteOverlapsHops(t *testing.T) {
	const size = 2*dfs.MiB - 1000
	for name, tc := range map[string]struct {
		pieceSize   int64
		least, most float64 // the time, in multiples of what one link needs
	}{"pieces": {0, 1, 1.2}, "whole frames": {-1, 1.9, 2.1}} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Chunkservers: 3, Certificates: true, Chunkserver: func(_ int, c *chunkserver.Config) { c.PieceSize = tc.pieceSize }}
			inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				f, want := createLarge(ctx, t, c, "/f", 3), pattern(dfs.MiB+size, 1)
				_, err := f.Write(want[:dfs.MiB]) // it opens the streams
				check(t, err)
				cl.Net.SetRate(ClientHost(0), paperLink)
				for i := range cl.Chunkservers() {
					cl.Net.SetRate(ChunkserverHost(i), paperLink)
				}
				began := time.Now()
				_, err = f.Write(want[dfs.MiB:])
				check(t, err)
				took := time.Since(began).Seconds() * paperLink / size
				t.Logf("%.2f times the time of one link", took)
				if took < tc.least || took > tc.most {
					t.Errorf("the write took %.2f times the time of one link, want %.1f to %.1f", took, tc.least, tc.most)
				}
				check(t, f.Close())
				wantContent(ctx, t, c, "/f", want)
			})
		})
	}
}

// TestPiecesNeedAPermit: without a permit, pieces are neither stored nor relayed.
func TestPiecesNeedAPermit(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, want := cl.dial(ctx, t), pattern(dfs.MiB, 1)
		f := createLarge(ctx, t, c, "/f", 3)
		_, err := f.Write(want)
		check(t, err)
		chunks, err := c.Admin().Chunks(ctx, "/f")
		check(t, err)
		k := chunks[0]
		other, leave := newSingle(ctx, t, cl, "other")
		defer leave()
		cc, err := other.pool.GetServer(k.Replicas[0].Addr, k.Replicas[0].Server)
		check(t, err)
		stream, err := dfsv1.NewChunkClient(cc).Write(ctx)
		check(t, err)

		second, data := ChunkserverHost(cl.index(t, k.Replicas[1].Server)), pattern(dfs.MiB/2, 2)
		before := cl.received(second)
		check(t, stream.Send(&dfsv1.WriteFrame{Header: &dfsv1.WriteHeader{
			Chunk: uint64(k.Chunk), Version: uint64(k.Version), Kind: dfsv1.MutationKind_WRITE,
			Length: int64(len(data)), Crcs: dfs.BlockCRCs(0, data), InPieces: true,
		}}))
		check(t, stream.Send(&dfsv1.WriteFrame{Data: data[:len(data)/2]}))
		check(t, stream.Send(&dfsv1.WriteFrame{Data: data[len(data)/2:]}))
		ack, err := stream.Recv()
		check(t, err)
		if err := dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText()); !errors.Is(err, dfserr.ErrNoPermit) {
			t.Errorf("a write without a permit: %v", err)
		}
		time.Sleep(time.Second)
		if got := cl.received(second) - before; got >= int64(len(data)/2) {
			t.Errorf("the secondary has received %d bytes", got)
		}
		check(t, f.Close())
		wantContent(ctx, t, c, "/f", want)
	})
}
