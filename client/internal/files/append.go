package files

import (
	"context"
	"errors"

	"google.golang.org/grpc/mem"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Append appends p frame by frame, and returns the offset of its first byte. Inline bytes may still
// be uncommitted on return; see AwaitInline.
func (f *File) Append(ctx context.Context, p []byte) (off int64, n int, err error) {
	if err := f.awaitReplicated(ctx); err != nil {
		return 0, 0, err
	}
	for n < len(p) {
		at, m, err := f.appendSome(ctx, p[n:min(len(p), n+dfs.FrameSize)], false)
		if n == 0 {
			off = at
		}
		if n += m; err != nil {
			return off, n, err
		}
	}
	return off, n, nil
}

// AppendWhole appends up to one frame atomically, within one chunk, and returns its offset.
func (f *File) AppendWhole(ctx context.Context, p []byte) (off int64, err error) {
	off, _, err = f.appendSome(ctx, p, true)
	return off, f.AwaitInline(ctx, err)
}

// errInInode reports that the file is inline, so there is no chunk to append to.
var errInInode = errors.New("the file is inline")

// appendSome appends all of p if whole is set, and otherwise as much as fits into the last chunk.
// It returns the offset and the byte count. Errors are sticky on the handle.
func (f *File) appendSome(ctx context.Context, p []byte, whole bool) (off int64, n int, err error) {
	f.Changed()
	defer f.Changed()
	err = f.change(ctx, func(ctx context.Context) (err error) {
		off, n, err = f.appendStep(ctx, p, whole)
		return err
	})
	return off, n, f.writeFailed(ctx, err)
}

func (f *File) appendStep(ctx context.Context, p []byte, whole bool) (int64, int, error) {
	octx, cancel := f.t.Tasks.Op(ctx)
	defer cancel()
	moved := masters.NewBackoff()
	for {
		if err := octx.Err(); err != nil {
			if ctx.Err() != nil {
				return 0, 0, ctx.Err()
			}
			return 0, 0, dfserr.Errorf(dfserr.ErrBusy, "append: other clients keep changing the file's length")
		}
		off, done, err := f.appendInline(octx, p)
		if err != nil {
			return 0, 0, err
		}
		if done {
			return off, len(p), nil
		}
		index, least, w, err := f.tailWriter(octx)
		if errors.Is(err, errInInode) {
			f.setInline(true)
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		n := len(p)
		ended, err := f.admitAppend(octx, index, int64(n))
		if err != nil {
			return 0, 0, err
		}
		res, err := f.appendFrame(octx, w, p, least)
		switch full := errors.Is(err, dfserr.ErrChunkFull); {
		case full && whole:
			n, err = 0, f.pad(octx, index, w, res.Version)
		case full:
			n, res, err = f.appendPrefix(octx, index, w, p, least)
		}
		if err != nil {
			n = 0
		}
		ended(int64(n))
		switch {
		case errors.Is(err, dfserr.ErrNotExist):
			f.forget(index, w)
			f.dropTail(index)
		case errors.Is(err, dfserr.ErrNotTail): // another client has moved the end, or is about to
			f.dropTail(index)
			if err := moved.Wait(octx); err != nil && ctx.Err() != nil {
				return 0, 0, ctx.Err()
			}
		case err != nil:
			return 0, 0, err
		case n > 0:
			f.acked(index, w, res.Off+int64(n), res)
			f.mu.Lock()
			if f.tail == index {
				f.tailMin = tailEnd{} // the chunk's own length covers it from now on
			}
			f.mu.Unlock()
			return index*f.chunkSize + res.Off, n, nil
		}
	}
}

// appendInline appends to the inline bytes, if the file is inline and stays small enough.
func (f *File) appendInline(ctx context.Context, p []byte) (off int64, done bool, err error) {
	if !f.isInline() {
		return 0, false, nil
	}
	if len(p) <= dfs.InlineMax {
		off, err := f.writeInline(ctx, p, 0, true)
		if !leavesInode(err) {
			return off, err == nil, err
		}
	}
	if err := f.leaveInodeAtEnd(ctx); err != nil {
		return 0, false, err
	}
	return 0, false, f.awaitReplicated(ctx) // the append must follow the bytes that left the inode
}

// leaveInodeAtEnd is leaveInode for an append. A truncation may have extended the file beyond its
// first chunk.
func (f *File) leaveInodeAtEnd(ctx context.Context) error {
	if a, ok := f.t.Tree.Attr(f.id); ok && a.InInode() {
		return f.leaveInode(ctx, a.Length/f.chunkSize)
	}
	reply, err := f.t.Locate(ctx, f.id, 0, 1, false)
	if err != nil {
		return err
	}
	if !reply.GetAttr().GetInline() {
		f.setInline(false)
		return nil
	}
	return f.leaveInode(ctx, reply.GetAttr().GetLength()/f.chunkSize)
}

// appendFrame sends one APPEND and waits for it.
func (f *File) appendFrame(ctx context.Context, w *chunkio.Writer, p []byte, least tailEnd) (chunkio.Result, error) {
	return f.perform(ctx, w, chunkio.Mutation{
		Kind: dfsv1.MutationKind_APPEND, Len: int64(len(p)), Data: mem.BufferSlice{f.copied(p)}, CRC: dfs.CRC(p),
		MinOff: least.off, MinOffVersion: least.version, Sync: f.toSync(), Awaited: true,
	})
}

// pad fills a chunk with zeros, so that no client appends there again and readers of records skip
// to the next chunk. A record has not fitted under the given version. A later one may come from a
// truncation, so pad then does nothing, and the caller tries the record again.
func (f *File) pad(ctx context.Context, index int64, w *chunkio.Writer, version dfs.Version) error {
	res, err := f.perform(ctx, w, chunkio.Mutation{Kind: dfsv1.MutationKind_TRUNCATE, Off: f.chunkSize, OnlyVersion: version})
	if errors.Is(err, dfserr.ErrStaleVersion) {
		return nil
	}
	if err != nil {
		return err
	}
	f.acked(index, w, f.chunkSize, res)
	return f.roll(ctx, index)
}

// appendPrefix fills a chunk that is too full for p with a prefix of it. It returns the bytes
// appended, or 0 if the caller must retry.
func (f *File) appendPrefix(ctx context.Context, index int64, w *chunkio.Writer, p []byte, least tailEnd) (int, chunkio.Result, error) {
	length, err := f.t.Chunks.Length(ctx, w.Location())
	if err != nil {
		return 0, chunkio.Result{}, err
	}
	free := f.chunkSize - max(length, least.off)
	if free <= 0 {
		return 0, chunkio.Result{}, f.roll(ctx, index)
	}
	n := int(min(free, int64(len(p))))
	res, err := f.appendFrame(ctx, w, p[:n], least)
	if errors.Is(err, dfserr.ErrChunkFull) {
		return 0, res, nil // another client appended first; retry
	}
	if err != nil {
		return 0, res, err
	}
	return n, res, nil
}

// tailEnd is where the leader saw a file end in its last chunk, and the version of that chunk.
type tailEnd struct {
	off     int64
	version dfs.Version
}

// tailWriter returns the chunk to append to.
func (f *File) tailWriter(ctx context.Context) (index int64, least tailEnd, w *chunkio.Writer, err error) {
	if index, least, w = f.knownTail(); w != nil {
		return index, least, w, nil
	}
	release, err := f.lockGrow(ctx)
	if err != nil {
		return 0, least, nil, err
	}
	defer release()
	if index, least, w = f.knownTail(); w != nil {
		return index, least, w, nil
	}
	asked := f.t.Boot.Now()
	reply, err := f.askToWrite(ctx, &dfsv1.GetChunksRequest{Last: true, Count: 1})
	if err != nil {
		return 0, least, nil, err
	}
	length := reply.GetAttr().GetLength()
	if reply.GetAttr().GetInline() {
		return 0, least, nil, errInInode
	}
	k := reply.GetChunks()
	if len(k) == 0 || length > (k[0].GetIndex()+1)*f.chunkSize {
		index = length / f.chunkSize
		added, err := f.addChunk(ctx, index)
		if err != nil {
			return 0, least, nil, err
		}
		// The file may have been truncated since the first reply.
		length, least.version = added.GetAttr().GetLength(), dfs.Version(added.GetChunk().GetVersion())
	} else {
		index, least.version = k[0].GetIndex(), dfs.Version(k[0].GetVersion())
	}
	least.off = min(max(0, length-index*f.chunkSize), f.chunkSize)
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(k) > 0 && k[0].GetIndex() == index {
		f.keepLocked(index, f.t.Chunks.NewWriter(locationOf(k[0])))
	}
	f.tail, f.tailAt, f.tailMin = index, asked, least
	return index, f.tailMin, f.writerLocked(index), nil
}

// knownTail returns the cached last chunk. w is nil if it is unknown or older than LocationTTL.
func (f *File) knownTail() (index int64, least tailEnd, w *chunkio.Writer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tail < 0 || f.t.Boot.Since(f.tailAt) >= f.t.LocationTTL {
		return 0, least, nil
	}
	return f.tail, f.tailMin, f.writerLocked(f.tail)
}

func (f *File) dropTail(index int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tail == index {
		f.tail = -1
	}
}

// roll moves the append position from a full chunk to the next one.
func (f *File) roll(ctx context.Context, full int64) error {
	release, err := f.lockGrow(ctx)
	if err != nil {
		return err
	}
	defer release()
	f.mu.Lock()
	moved := f.tail != full
	f.mu.Unlock()
	if moved {
		return nil
	}
	if (full+1)*f.chunkSize >= dfs.MaxFileLength {
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "append beyond the maximum file size of %d bytes", dfs.MaxFileLength)
	}
	asked := f.t.Boot.Now()
	reply, err := f.addChunk(ctx, full+1)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tail, f.tailAt, f.tailMin = full+1, asked, tailEnd{}
	if reply.GetAttr().GetChunks() > full+2 {
		f.tail = -1 // other clients have added later chunks
	}
	return nil
}
