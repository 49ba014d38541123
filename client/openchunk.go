package client

import (
	"maps"

	"dfs/client/chunkio"
	dfsv1 "dfs/proto/dfs/v1"
)

// openChunk is what this client knows of a chunk that it writes, or has written. openInode.mu
// guards it.
type openChunk struct {
	writer   *chunkio.Writer // the same one all along: it knows what has not been synced
	usable   bool            // more may be written with it; else the master has to be asked where to write
	paused   bool            // it is usable again when the pause is over (tail.go), unless that has settled the tail
	written  bool            // since the last sync
	unsynced bool            // and the acknowledgements have not said that the data is on stable storage
	count    holeCount       // to be told the master; the zero value: nothing is
}

// writersKept is how many chunks one file remembers how to write.
const writersKept = 64

// idle reports whether nothing would be missed if the chunk was forgotten.
func (k *openChunk) idle() bool {
	return !k.written && k.count == (holeCount{}) && k.writer.Idle()
}

// holes returns the message about count.
func (k *openChunk) holes() *dfsv1.HoleCount {
	return &dfsv1.HoleCount{
		Chunk: uint64(k.writer.Location().Chunk), Version: uint64(k.count.version), Seq: uint64(k.count.seq), ChunkLength: k.count.length, Holes: k.count.holes,
	}
}

// writerLocked returns the Writer of a chunk, nil when the master has to be asked where to write.
func (in *openInode) writerLocked(index int64) *chunkio.Writer {
	if k := in.chunks[index]; k != nil && k.usable {
		return k.writer
	}
	return nil
}

// keepLocked remembers a Writer, unless there is one, and forgets idle ones beyond writersKept.
func (in *openInode) keepLocked(index int64, w *chunkio.Writer) {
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

// ackedLocked notes an acknowledged mutation of a chunk.
func (in *openInode) ackedLocked(index int64, w *chunkio.Writer, res chunkio.Result) {
	in.writtenLocked()
	if in.writerLocked(index) == nil {
		in.keepLocked(index, w)
	}
	k := in.chunks[index]
	k.written, k.unsynced = true, k.unsynced || !res.Synced
	if c := (holeCount{res.Version, res.Seq, res.ChunkLength, res.Holes}); res.Counted && k.writer == w && k.count.before(c) {
		k.count = c
	}
}

// forget drops a Writer whose chunk is no longer the file's.
func (f *file) forget(index int64, w *chunkio.Writer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if k := f.chunks[index]; k != nil && k.writer == w {
		delete(f.chunks, index)
	}
	f.c.cache.InvalidateFrom(f.inode, index)
}
