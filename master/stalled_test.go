package master

import (
	"context"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/vfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// stallingFS is a disk whose syncs wait while it is stalled.
type stallingFS struct {
	vfs.FS
	free chan struct{} // has a token unless a sync is in progress or the disk is stalled
}

type stallingFile struct {
	vfs.File
	disk *stallingFS
}

func (s *stallingFS) stall()  { <-s.free }
func (s *stallingFS) resume() { s.free <- struct{}{} }

func (s *stallingFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := s.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return stallingFile{f, s}, nil
}

func (f stallingFile) Sync() error {
	f.disk.stall()
	defer f.disk.resume()
	return f.File.Sync()
}

// inStallingBubble is inBubble with the master's log on a disk that the test can stall.
func inStallingBubble(t *testing.T, f func(t *testing.T, w *world, disk *stallingFS)) {
	disk := &stallingFS{}
	inBubble(t, func(t *testing.T, w *world) { f(t, w, disk) }, func(c *Config) {
		disk.free = make(chan struct{}, 1)
		disk.resume()
		real, err := vfs.OS(c.Dir)
		if err != nil {
			t.Fatal(err)
		}
		disk.FS = real
		c.LogFS = disk
	})
}

// A close whose caller gives up while it is being committed may still finalize the tail. Until that
// is decided no other session gets write locations. Its writes would be lost, because the master
// does not ask chunkservers for the length of a finalized file.
func TestCloseGivenUp(t *testing.T) {
	inStallingBubble(t, func(t *testing.T, w *world, disk *stallingFS) {
		w.addServers(3)
		ino, c := w.newChunk("f", 10)
		closing := &dfsv1.CommitLengthRequest{
			Header: w.header(), Inode: ino, Length: 10, Chunk: c.GetChunk(), Version: c.GetVersion(), Modified: true, Closing: true,
		}
		w.open()
		disk.stall()
		ctx, cancel := context.WithTimeout(w.ctx(), time.Second)
		defer cancel()
		if _, err := w.client.CommitLength(ctx, closing); err == nil {
			t.Fatal("the close has been committed on a disk that is stalled")
		}
		told := make(chan *dfsv1.ChunkConfig, 1)
		go func() { told <- w.config(ino, 0) }()
		synctest.Wait()
		disk.resume()
		w.write(<-told, 20)
		w.mkdir("after") // by now the close has finished
		if a := w.mustStat("/f"); a.GetLength() != 20 || !a.GetTailOpen() {
			t.Fatalf("of 20 bytes written the file has %d; its tail is open: %v", a.GetLength(), a.GetTailOpen())
		}
	})
}

// Likewise a new last chunk may still be committed. Until that is decided nothing is appended to
// the previous one.
func TestAddChunkGivenUp(t *testing.T) {
	inStallingBubble(t, func(t *testing.T, w *world, disk *stallingFS) {
		w.addServers(3)
		ino, c := w.newChunk("f", 10)
		add := &dfsv1.AddChunkRequest{Header: w.header(), Inode: ino, Index: 1}
		disk.stall()
		ctx, cancel := context.WithTimeout(w.ctx(), time.Second)
		defer cancel()
		if _, err := w.client.AddChunk(ctx, add); err == nil {
			t.Fatal("the chunk has been committed on a disk that is stalled")
		}
		lease, err := w.server(ids(c)[0]).acquire(c.GetChunk())
		disk.resume()
		if err != nil || !lease.GetNoAppend() {
			t.Fatalf("the file may have got another last chunk, and its first takes appends: %v %v", lease, err)
		}
	})
}
