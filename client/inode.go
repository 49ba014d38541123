package client

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// openInode is what this client has open of an inode, on its way to it, or not told the master yet:
// whatever is true of the file, and not of one descriptor. All Files on the inode share it. It goes
// with the last of them, once nothing is on its way.
type openInode struct {
	inode     dfs.InodeID
	chunkSize int64

	behind    behindFile  // guarded by behindTable.mu
	recording *nameChange // guarded by nameTable.mu: the latest that records the length behind; nil: none has

	grow     chan struct{} // held while chunks are being located or added for writing
	flying   atomic.Int64  // mutations of chunks whose outcome is not known
	changing atomic.Int64  // changes of the bytes that have begun and not ended (underLocks)
	givenUp  givenUp

	mu       sync.Mutex
	handles  map[*file]struct{}           // guarded by mu
	buffers  map[*BufferedWriter]struct{} // guarded by mu: with data not yet flushed, perhaps
	inline   bool                         // guarded by mu: as far as known, the content is in the inode
	bytes    inodeBytes                   // guarded by mu: the content there, of a client that caches
	known    int64                        // guarded by mu: chunks the file is known to have had
	chunks   map[int64]*openChunk         // guarded by mu: by index
	tail     int64                        // guarded by mu: index of the chunk to append to, -1 when not known
	tailAt   boottime.Instant             // guarded by mu: when that was asked for
	tailMin  int64                        // guarded by mu: least offset in it
	end      written                      // guarded by mu: the highest byte written
	changes  uint64                       // guarded by mu: grows with every write
	named    uint64                       // guarded by mu: number of the latest change behind that has written to the inode (nameTable)
	modified bool                         // guarded by mu: chunk data was written since the length was recorded
	whole    *wholeFile                   // guarded by mu: nil: none, or it has landed
	telling  chan struct{}                // guarded by mu: closed when the master has been told of that; nil: nobody is at it
	open     bool                         // guarded by mu: the file's tail, after the length was recorded last (tail.go)
	settled  bool                         // guarded by mu: the tail was, with handles in use, and nothing has been written since
	rewrites bool                         // guarded by mu: something was written after that

	// What is to be synced (sync.go), besides chunks.
	habit   syncHabit  // guarded by mu
	synced  uint64     // guarded by mu: the lease under which all that others had written was synced last; 0: none
	made    bool       // guarded by mu: by this client, which has had it open ever since
	round   *syncRound // guarded by mu: the next one; nil: nobody waits for it
	syncing bool       // guarded by mu: syncRounds runs
}

// written is how far a file has been written by this client.
type written struct {
	off     int64 // end of the highest write, in the file
	index   int64 // of the chunk that holds the byte before it
	chunk   dfs.ChunkID
	version dfs.Version
}

func newOpenInode(id dfs.InodeID, chunkSize int64) *openInode {
	if !dfs.ValidChunkSize(chunkSize) {
		chunkSize = dfs.DefaultChunkSize // of a directory or special file, which has no chunks
	}
	return &openInode{inode: id, chunkSize: chunkSize, grow: make(chan struct{}, 1), tail: -1, handles: map[*file]struct{}{}}
}

// attach gives a new handle what its client has of the inode, of which the master has told
// attributes.
func (t *behindTable) attach(f *file, a *dfsv1.Attr) {
	id := dfs.InodeID(a.GetInode())
	t.mu.Lock()
	in := t.open[id]
	made := in == nil
	if made {
		in = newOpenInode(id, a.GetChunkSize())
		t.open[id] = in
	}
	in.behind.handles++
	if f.writes() {
		in.behind.writers++
		if in.behind.flights == nil {
			in.behind.flights = map[uint64]*behindFlight{}
		}
	}
	t.mu.Unlock()
	if made {
		t.c.masters.Permits.Keep(id)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if f.writes() && in.chunks == nil {
		in.buffers, in.chunks = map[*BufferedWriter]struct{}{}, map[int64]*openChunk{}
	}
	f.openInode = in
	in.handles[f] = struct{}{}
	in.inline, in.known = a.GetInline(), max(in.known, a.GetChunks())
}

// find returns what is open of an inode, nil when nothing is.
func (t *behindTable) find(inode dfs.InodeID) *openInode {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open[inode]
}

// detach ends what attach began.
func (t *behindTable) detach(f *file) {
	in := f.openInode
	in.mu.Lock()
	delete(in.handles, f)
	maps.DeleteFunc(in.buffers, func(w *BufferedWriter, _ struct{}) bool { return w.f.file == f })
	in.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	in.behind.handles--
	t.dropIdleLocked(in)
}

// beginTelling waits until nobody tells the master of writes to the file, and reports whether there
// are some that it does not know, and whether there is something to tell: at the last close of a
// writer, also that the tail may be settled. Then endTelling follows.
func (f *file) beginTelling(ctx context.Context, last bool) (modified, tells bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.telling != nil {
		over := f.telling
		f.mu.Unlock()
		select {
		case <-over:
		case <-ctx.Done():
			err = ctx.Err()
		}
		f.mu.Lock()
		if err != nil {
			return f.modified, false, err
		}
	}
	if modified = f.modified; !modified && !(f.open && last) {
		return false, false, nil
	}
	f.modified, f.telling = false, make(chan struct{})
	return modified, true, nil
}

// endTelling ends what beginTelling began; again says that it has to be told again.
func (f *file) endTelling(again bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.modified = f.modified || again
	close(f.telling)
	f.telling = nil
}

// fail has every File that is open on the inode report an error from now on.
func (in *openInode) fail(err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for f := range in.handles {
		if f.err == nil {
			f.err = err
		}
	}
}

// outdated says that what was read ahead is out of date.
func (in *openInode) outdated() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.changes++
}

// cutting says that this client is about to set the file's length, and done how that has ended.
func (in *openInode) cutting(size int64) (done func(error)) {
	in.mu.Lock()
	defer in.mu.Unlock()
	begun, cut := in.changes, func() {}
	if k := in.chunks[size/in.chunkSize]; k != nil {
		cut = k.writer.Cutting(size % in.chunkSize)
	}
	return func(err error) {
		in.cut(size, begun)
		if err == nil {
			cut()
		}
	}
}

// cut notes that the length has been set. begun is what changes was before that.
func (in *openInode) cut(size int64, begun uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	maps.DeleteFunc(in.chunks, func(i int64, _ *openChunk) bool { return i*in.chunkSize >= size })
	in.tail = -1
	in.known = min(in.known, (size+in.chunkSize-1)/in.chunkSize)
	if in.end.off > size && in.changes == begun { // else it may be the end of a write that came after the cut
		in.end = written{}
	}
}
