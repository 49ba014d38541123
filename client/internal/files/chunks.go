package files

import (
	"cmp"
	"context"
	"maps"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// openChunk is the state of a chunk that this client writes or has written. inode.mu guards it.
type openChunk struct {
	writer    *chunkio.Writer // never replaced, because it tracks unsynced writes
	usable    bool            // if false, the client must ask the leader before it writes again
	paused    bool            // usable again after the pause (tail.go), unless the tail is finalized
	written   bool            // since the last sync
	unsynced  bool            // written, and not acknowledged as being on stable storage
	count     holeCount       // to report to the leader; zero if there is nothing to report
	syncedSeq dfs.Seq         // every replica has synced the mutations up to this one
	reach     reach
	syncOwed  bool // the leader may lack appendedTo, so a sync must precede the writes to later chunks
}

// writersKept is the number of a file's Writers beyond which idle ones are evicted.
const writersKept = 64

// idle reports whether the entry can be dropped without losing state.
func (k *openChunk) idle() bool {
	return !k.written && k.count == (holeCount{}) && k.writer.Idle()
}

// writerLocked returns a chunk's Writer, or nil if the client must first ask the leader.
func (in *inode) writerLocked(index int64) *chunkio.Writer {
	if k := in.chunks[index]; k != nil && k.usable {
		return k.writer
	}
	return nil
}

// keepLocked stores a Writer unless the chunk has a usable one, and evicts idle ones beyond
// writersKept.
func (in *inode) keepLocked(index int64, w *chunkio.Writer) {
	k := in.chunks[index]
	same := k != nil && k.writer.Location().Chunk == w.Location().Chunk
	if same && k.usable {
		return
	}
	if len(in.chunks) >= writersKept {
		maps.DeleteFunc(in.chunks, func(_ int64, k *openChunk) bool { return k.idle() })
	}
	if !same {
		k = &openChunk{writer: w}
	}
	k.writer.Use(w.Location())
	k.usable = true
	in.chunks[index] = k
}

// ackedLocked records an acknowledged mutation of a chunk.
func (in *inode) ackedLocked(index int64, w *chunkio.Writer, res chunkio.Result) {
	in.writtenLocked()
	if in.writerLocked(index) == nil {
		in.keepLocked(index, w)
	}
	k := in.chunks[index]
	k.written, k.unsynced = true, k.unsynced || !res.Synced
	if res.Synced && k.writer == w {
		k.syncedSeq = max(k.syncedSeq, res.Seq)
	}
	if c := (holeCount{res.Version, res.Seq, res.ChunkLength, res.Holes, false}); res.Counted && k.writer == w && k.count.before(c) {
		k.count = c
	}
	if k.count == (holeCount{}) && k.writer.Location().Chunk == w.Location().Chunk {
		// The acknowledgement of a retry has no count, but the leader must learn that the chunk has
		// data. This count claims no holes, and is older than any other.
		k.count.length = dfs.MaxChunkSize
	}
}

// forget drops a Writer whose chunk is no longer the file's.
func (f *File) forget(index int64, w *chunkio.Writer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if k := f.chunks[index]; k != nil && k.writer == w {
		delete(f.chunks, index)
	}
	f.t.located.InvalidateFrom(f.id, index)
}

// keepWriter stores a location that the leader returned for writing, and returns the chunk's
// Writer.
func (in *inode) keepWriter(index int64, k *dfsv1.ChunkConfig) *chunkio.Writer {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.keepLocked(index, in.t.Chunks.NewWriter(locationOf(k)))
	return in.writerLocked(index)
}

// knownWriter is writerLocked for a caller that does not hold mu.
func (in *inode) knownWriter(index int64) *chunkio.Writer {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.writerLocked(index)
}

// lockGrow takes grow.
func (f *File) lockGrow(ctx context.Context) (release func(), err error) {
	release = func() { <-f.grow }
	select {
	case f.grow <- struct{}{}:
		return release, nil
	default:
		f.t.Pending.Hurry() // the holder may be waiting for a commit
	}
	select {
	case f.grow <- struct{}{}:
		return release, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// addChunk creates the chunk at an index, or returns the existing one. The caller holds grow.
func (f *File) addChunk(ctx context.Context, index int64) (*dfsv1.AddChunkReply, error) {
	begun := f.t.Boot.Now()
	reply, err := f.askToAdd(ctx, index)
	if err != nil || reply.GetAppendedOutdated() { // a call that fails may have added the chunk
		f.oweSync(index - 1)
	}
	if err == nil {
		err = cmp.Or(f.syncOwed(ctx), f.restoreError())
	}
	if err != nil {
		return nil, err
	}
	f.gotChunk(begun, index, reply.GetChunk(), reply.GetAttr().GetChunks())
	return reply, nil
}

// askToAdd is the call of addChunk to the leader. It requests a delegation if one is wanted.
func (f *File) askToAdd(ctx context.Context, index int64) (reply *dfsv1.AddChunkReply, err error) {
	stream, asked := f.pending.Ask(f.wantsWriteBack.Load())
	defer func() { asked(reply.GetBehind()) }()
	appended, version := f.appendedTo(index - 1)
	if appended > 0 {
		defer f.announced.Store(true) // An earlier withdrawal could overtake the call.
	}
	_, err = f.byInode(ctx, true,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (_ pending.Reply, err error) {
			reply, err = m.AddChunk(ctx, &dfsv1.AddChunkRequest{
				Header: h, Inode: uint64(f.id), Index: index, NearServer: uint64(f.t.Masters.NearForPlacing()), Behind: stream, ObeysLimit: true,
				Appended: appended, AppendedVersion: uint64(version),
			})
			return reply, err
		})
	if err != nil {
		return nil, err
	}
	if reply.GetAmpleSpace() {
		f.pending.AllowWideWindow()
	}
	f.learnLimit(reply.GetWriteLimit())
	return reply, nil
}

// gotChunk records a new chunk's location as of asOf, and a lower bound on the file's chunk count.
func (f *File) gotChunk(asOf boottime.Instant, index int64, config *dfsv1.ChunkConfig, chunks int64) {
	if config == nil {
		return
	}
	l := locationOf(config)
	f.t.located.Put(asOf, f.id, index, l)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inline = false
	f.known = max(f.known, chunks, index+1)
	f.keepLocked(index, f.t.Chunks.NewWriter(l))
}

// writer returns a chunk's Writer. On first use it locates or adds the chunk.
func (f *File) writer(ctx context.Context, index int64) (*chunkio.Writer, error) {
	if w := f.knownWriter(index); w != nil {
		return w, nil
	}
	release, err := f.lockGrow(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	f.mu.Lock()
	w, known := f.writerLocked(index), f.known
	f.mu.Unlock()
	if w != nil {
		return w, nil
	}
	if index < known {
		reply, err := f.chunksToWrite(ctx, index)
		if err != nil {
			return nil, err
		}
		if k := reply.GetChunks(); len(k) > 0 && k[0].GetIndex() == index {
			return f.keepWriter(index, k[0]), nil
		}
	}
	if _, err := f.addChunk(ctx, index); err != nil {
		return nil, err
	}
	return f.knownWriter(index), nil
}

// chunksToWrite locates the chunk at an index for writing, and requests a delegation if one is
// wanted.
func (f *File) chunksToWrite(ctx context.Context, index int64) (reply *dfsv1.GetChunksReply, err error) {
	stream, asked := f.pending.Ask(f.wantsWriteBack.Load())
	defer func() { asked(reply.GetBehind()) }()
	return f.askToWrite(ctx, &dfsv1.GetChunksRequest{First: index, Count: 1, Behind: stream})
}

// askToWrite locates chunks of the file for writing, and learns the file's limit.
func (f *File) askToWrite(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	r.Inode, r.ForWrite = uint64(f.id), true
	reply, err := f.t.askChunks(ctx, r)
	if err != nil {
		return nil, err
	}
	f.learnLimit(reply.GetWriteLimit())
	return reply, cmp.Or(f.syncOwed(ctx), f.restoreError())
}

// acked records an acknowledged mutation that ends at off in the chunk.
func (f *File) acked(index int64, w *chunkio.Writer, off int64, res chunkio.Result) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.predatesRestore() { // Newer handles must not inherit the chunk.
		return
	}
	f.ackedLocked(index, w, res)
	if k := f.chunks[index]; k.writer == w && k.reach.advance(res.Version) {
		k.reach.acked = max(k.reach.acked, off)
	}
	if index > f.tail {
		f.tail = -1 // the file ends after the cached last chunk
	}
	if end := index*f.chunkSize + off; end >= f.maxWritten.off {
		f.maxWritten = written{off: end, index: index, chunk: w.Location().Chunk, version: res.Version}
	}
}
