package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// imageReset resets a chunkserver to an image of its disk that is too recent to be found stale, but
// lacks a synced write. Nothing on that disk shows the loss, so the server must not answer a read
// on its own (docs/design/read-path.md).
type imageReset struct {
	replica   int           // the server's position in the chunk's configuration
	reboot    bool          // the machine gets another boot id
	readAfter time.Duration // from the restart to the first read
}

func TestRecentImage(t *testing.T) {
	suite.Long(t)
	for name, reset := range map[string]imageReset{
		"primary":            {replica: 0},
		"rebooted primary":   {replica: 0, reboot: true},
		"secondary":          {replica: 1, readAfter: 10 * time.Minute},
		"rebooted secondary": {replica: 2, reboot: true},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				check(t, reset.run(ctx, t, cl, cl.dial(ctx, t), func(int) {}))
			})
		})
	}
}

// checkImageReset ends a simulation with an imageReset. That cannot be one of the random faults,
// because together with a second one it may lose data.
func (s *sim) checkImageReset(ctx context.Context, admin *client.Client) {
	defer s.recoverFailed()
	if s.config.policies || s.config.certificates { // the chunk must stay replicated, and the reader has no login
		return
	}
	rng := s.rng(1002)
	reset := imageReset{replica: rng.IntN(3), reboot: rng.IntN(2) == 0}
	s.trace.note("reset to an image: %+v", reset)
	s.must(reset.run(ctx, s.t, s.cl, admin, s.invariants.losesData))
}

// run resets a server of a new file, and expects it to serve the last write. It calls losesData
// with the server's number while that is down.
func (r imageReset) run(ctx context.Context, t *testing.T, cl *Cluster, admin *client.Client, losesData func(int)) error {
	const path = "/reset"
	write(ctx, t, admin, path, before, true)
	time.Sleep(10 * time.Second) // the leader finalizes the tail
	chunks, err := admin.Admin().Chunks(ctx, path)
	if err != nil {
		return err
	}
	victim := cl.index(t, chunks[0].Replicas[r.replica].Server)
	time.Sleep(80 * time.Second) // the primary releases its lease, and the logs get their footers

	synctest.Wait() // the server does not change the disk during the copy
	image := vfstest.NewCrashable()
	if err := errors.Join(copyFiles(image, cl.Disk(victim)), image.SyncAll()); err != nil {
		return err
	}
	if r.reboot {
		image = image.CrashKeepNothing()
	}
	write(ctx, t, admin, path, now, true)
	time.Sleep(time.Second) // the secondaries learn of the commit
	cl.kills(ctx, t, victim)
	losesData(victim)
	cl.disks[victim] = image
	cl.starts(ctx, t, victim)
	time.Sleep(r.readAfter)

	got, err := cl.readFirstBlock(ctx, victim, chunks[0])
	if err == nil && !bytes.Equal(got, now[:dfs.BlockSize]) {
		err = fmt.Errorf("chunkserver %d serves a stale replica after its restart: %.8q", victim, got)
	}
	return err
}

// readFirstBlock reads from the given chunkserver, whereas a client would choose one.
func (cl *Cluster) readFirstBlock(ctx context.Context, server int, k client.ChunkInfo) ([]byte, error) {
	pool := rpc.NewPool(cl.network(ClientHost(251)), rpc.PoolOptions{})
	defer pool.Close()
	conn, err := pool.Get(ChunkserverHost(server) + ":7410")
	if err != nil {
		return nil, err
	}
	req := &dfsv1.ReadRequest{Chunk: uint64(k.Chunk), Version: uint64(k.Version), Length: dfs.BlockSize}
	stream, err := dfsv1.NewChunkClient(conn).Read(ctx, req)
	if err != nil {
		return nil, err
	}
	frame, err := stream.Recv()
	return frame.GetData(), err
}
