package chunkserver

import (
	"context"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

const stuckFor = 20 * time.Second

// stuckDisk makes each read take stuckFor once stuck is set.
type stuckDisk struct {
	vfs.FS
	stuck atomic.Bool
}

type stuckFile struct {
	vfs.File
	disk *stuckDisk
}

func (d *stuckDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return stuckFile{f, d}, err
}

func (f stuckFile) ReadAt(p []byte, off int64) (int, error) {
	if f.disk.stuck.Load() {
		time.Sleep(stuckFor)
	}
	return f.File.ReadAt(p, off)
}

// smallChunk makes a chunk of a few bytes, and returns a large read of it.
func (w *world) smallChunk(id uint64, nodes ...*node) *dfsv1.ReadRequest {
	v, data := w.master.configure(id, nil, nodes...).GetVersion(), text(1, 1000)
	if _, err := answer(w.writer(nodes[0]).send(writeHeader(id, v, 0, data, 1, 1), data)); err != nil {
		w.t.Fatal(err)
	}
	return &dfsv1.ReadRequest{Chunk: id, Version: v, Length: dfs.FrameSize}
}

// mustOvertake checks that a read does not wait for many stuck ones on its connection.
func (w *world) mustOvertake(stuck, healthy *dfsv1.ReadRequest) {
	conn, err := w.pool.Get(w.nodes[0].srv().Addr())
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(w.ctx)
	read := func(req *dfsv1.ReadRequest) error {
		f := rpc.Frame{Header: new(dfsv1.ReadHeader)}
		defer f.Free()
		return conn.Invoke(ctx, dfsv1.Chunk_Read_FullMethodName, req, &f)
	}
	var readers sync.WaitGroup
	for range sharedSlots {
		readers.Go(func() {
			if err := read(stuck); ctx.Err() == nil {
				w.t.Errorf("a read is not stuck: %v", err)
			}
		})
	}
	time.Sleep(time.Second)
	began := time.Now()
	if err := read(healthy); err != nil || time.Since(began) > time.Second {
		w.t.Errorf("the read of a healthy chunk has taken %v: %v", time.Since(began), err)
	}
	cancel()
	readers.Wait()
}

// A client's reads of all disks waited behind its reads of the slowest one.
func TestSlowDiskDelaysNoOtherReads(t *testing.T) {
	slow := &stuckDisk{FS: vfstest.NewMem()}
	inBubble(t, 1, func(c *Config) { c.Disks = append(c.Disks, store.Disk{Name: "slow", FS: slow}) }, func(w *world) {
		nd, byDisk := w.nodes[0], map[string]*dfsv1.ReadRequest{}
		for id := uint64(testChunk); len(byDisk) < 2; id++ {
			req := w.smallChunk(id, nd)
			rep, err := nd.srv().store().Replica(dfs.ChunkID(id))
			if err != nil {
				w.t.Fatal(err)
			}
			byDisk[rep.Disk()] = req
		}
		slow.stuck.Store(true)
		w.mustOvertake(byDisk["slow"], byDisk[nd.host])
		slow.stuck.Store(false)
		time.Sleep(stuckFor)
	})
}

// Reads held their slots while another server was opening its log.
func TestSlowActivationDelaysNoOtherReads(t *testing.T) {
	inBubble(t, 2, nil, func(w *world) {
		stuck, healthy, slow := w.smallChunk(testChunk, w.nodes...), w.smallChunk(testChunk+1, w.nodes[0]), w.nodes[1]
		time.Sleep(time.Minute) // the leases end
		w.kill(w.nodes[0])
		w.kill(slow)
		w.boot(w.nodes[0])
		w.tune = func(c *Config) { c.Disks[0].FS = slowLogs{slow.disk, stuckFor} }
		w.boot(slow)
		time.Sleep(10 * time.Second)
		w.mustOvertake(stuck, healthy)
		time.Sleep(stuckFor)
	})
}
