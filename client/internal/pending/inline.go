package pending

import (
	"bytes"
	"context"
	"time"

	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the write-back of a private file's content: inline writes, the move to the first
// chunk, and the recording of the length.

// inodeBytes are a file's inline bytes as of a version of its attributes. data is immutable.
type inodeBytes struct {
	version dfs.Index
	data    []byte
}

// KeepBytes caches the file's inline bytes as of a version.
func (f *File) KeepBytes(version dfs.Index, data []byte) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.held = inodeBytes{version, data}
}

// Bytes returns the bytes and the length of an inline file. ok is true only if leased attributes of
// the same version are cached.
func (f *File) Bytes() (data []byte, length int64, ok bool) {
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return f.bytesLocked()
}

func (f *File) bytesLocked() (data []byte, length int64, ok bool) {
	a, ok := f.l.cfg.Tree.Attr(f.inode)
	return f.held.data, a.Length, ok && a.InInode() && a.Version == f.held.version
}

// overlaid returns a copy of data with p written at off.
func overlaid(data, p []byte, off int64) []byte {
	out := make([]byte, max(int64(len(data)), off+int64(len(p))))
	copy(out, data)
	copy(out[off:], p)
	return out
}

// WriteInline makes a write-back write to the inline bytes, at the end of the file if appends is
// set. It returns the offset, or false if the caller must ask the leader.
func (f *File) WriteInline(ctx context.Context, who *dfsv1.Caller, p []byte, off int64, appends bool) (at int64, ok bool) {
	ch := f.l.queue.changePrivate(ctx, who, f.inode, func(e *edit) *change {
		n, _, err := e.Inode(f.inode)
		if appends {
			off = n.Length
		}
		before, env := n.Version, e.env(f.inode)
		if err != nil || f.moving || n.Chunks > 0 || off+int64(len(p)) > dfs.InlineMax || namespace.Modified(e, env, f.inode, &n) != nil {
			return nil
		}
		held := max(n.Length-n.Holes, off+int64(len(p))) // the rest of the file reads as zeros
		n.Length = max(n.Length, held)
		n.Holes, n.Version = n.Length-held, env.Index
		e.SetInode(f.inode, n)
		if f.held.version == before { // otherwise the cached bytes are stale, and a read asks the leader
			f.held = inodeBytes{n.Version, overlaid(f.held.data, p, off)}
		}
		e.then = func(ch *change) { f.written = ch.seq }
		return &change{file: f, msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Write{
			Write: &dfsv1.WriteInlineRequest{Inode: uint64(f.inode), Offset: off, Data: bytes.Clone(p)},
		}}}
	})
	return off, ch != nil
}

// Record records the length and mtime of a file without holes by write-back. It returns false if
// the caller must ask the leader. If the leader later refuses the change, the Log calls fallback,
// passing whether the handle has been closed.
func (f *File) Record(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CommitLengthRequest, fallback func(closed bool)) bool {
	return nil != f.l.queue.changePrivate(ctx, who, f.inode, func(e *edit) *change {
		n, _, err := e.Inode(f.inode)
		if err != nil || n.Holes != 0 || f.l.queue.uncommittedLocked(f.recording) {
			return nil
		}
		n.Mtime, n.Ctime, n.Version = r.GetModifiedNs(), max(n.Ctime, r.GetModifiedNs()), e.env(f.inode).Index
		e.SetInode(f.inode, n)
		f.recording = &change{file: f, handle: r.GetHandle(), fallback: fallback, msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Commit{Commit: r}}}
		return f.recording
	})
}

// Move is the move of a new file from its inode to its first chunk while its creation is
// uncommitted. The leader creates the file and the chunk together, and the queued inline writes are
// never sent.
type Move struct {
	Held      []byte // the bytes to write to the chunk; may grow until Chunk returns
	HeldWrite *Write // the write of Held; nil if there is nothing to write

	Limit *dfsv1.WriteLimit // that of the chunk, once Chunk has returned one

	f     *File
	whole bool // the application's write has returned without waiting for the chunk
	grows bool // Extend may add to Held
	asked func(number uint64)
}

// freeSpaceTTL is how long the client assumes that the chunkservers have free space after the
// leader has said so. If the assumption is wrong, ENOSPC comes from close instead of the write.
const freeSpaceTTL = 2 * time.Second

// Move starts a move, and the caller must then call Chunk. It returns nil if the caller must add
// the chunk synchronously. writeBack requests a delegation on the file. If p is not empty, it
// counts as written at off from now on (docs/design/delegations.md).
func (f *File) Move(writeBack bool, p []byte, off int64) *Move {
	l := f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &Move{f: f, whole: len(p) > 0, grows: len(p) > 0}
	if f.creation == nil || f.creation.sent && !m.whole || m.whole && !f.takesWholeLocked() {
		return nil
	}
	var writes []*change
	for _, ch := range l.queue.unsent {
		if !ch.void && ch.file == f && ch.msg.GetWrite() != nil {
			// The master may apply a write that it has as an intent, whatever has become of the
			// file by then. A write that a close or an fsync waits for must reach the master too.
			if ch.seq <= max(l.queue.intents.sent, f.awaited) {
				return nil
			}
			writes = append(writes, ch)
		}
	}
	if len(writes) > 0 || m.whole {
		data, length, ok := f.bytesLocked()
		if !ok || int64(len(data)) != length {
			return nil
		}
		for _, ch := range writes {
			ch.void = true
		}
		m.Held = overlaid(data, p, off)
		m.HeldWrite = l.writes.addLocked(f, 0, int64(len(m.Held)), f.creation.delegations...)
	}
	if m.whole {
		f.chunked()
		l.cfg.Tree.Accepted(f.inode, int64(len(m.Held)))
	}
	f.creation.urgent = !l.cfg.AsyncClose // bytes wait for the chunk, and no intent covers them
	var stream uint64
	stream, m.asked = f.askLocked(writeBack)
	f.moving = true
	if !f.creation.sent { // otherwise the chunk is added once the file exists
		r := f.creation.msg.GetCreate()
		r.WantChunk, r.NearServer, f.creation.msg.Behind = true, uint64(l.cfg.Masters.NearForPlacing()), stream != 0
	}
	return m
}

// takesWholeLocked reports whether a write may return before the file has a chunk. Once the
// creation has been sent, the leader expects the first bytes only while the file is untouched.
func (f *File) takesWholeLocked() bool {
	a, _ := f.l.cfg.Tree.Attr(f.inode)
	return f.mayHoldLocked() && (!f.creation.sent || a.Length == 0 && a.Mtime == a.Btime)
}

// mayHoldLocked reports whether the file is private, and both the in-flight limit and the
// chunkservers' free space allow a small file.
func (f *File) mayHoldLocked() bool {
	l, now := f.l, time.Now()
	return l.writes.bytes+dfs.SmallMax <= inFlightMax && now.Sub(l.writes.freeSpaceAt) < freeSpaceTTL &&
		!now.Before(l.writes.noSpaceUntil) && l.delegations.usableLocked(l.delegations.homeLocked(f.inode))
}

// Extend appends a write to Held if possible, and reports whether it did. tar, for example, writes
// a file in several pieces.
func (m *Move) Extend(p []byte, off int64) bool {
	f, l := m.f, m.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	n := int64(len(p))
	if !m.grows || off != int64(len(m.Held)) || off+n > dfs.SmallMax || !f.mayHoldLocked() {
		return false
	}
	m.Held, m.HeldWrite.to = append(m.Held, p...), off+n
	f.bytes += n
	l.writes.bytes += n
	l.cfg.Tree.Accepted(f.inode, off+n)
	return true
}

// chunked records in the cache that the file has its first chunk.
func (f *File) chunked() {
	f.l.cfg.Tree.Revise(f.inode, func(a *metacache.Attr) { a.Chunks, a.TailOpen = 1, true })
}

// Chunk waits until the file's creation is committed. It returns the first chunk, or nil if the
// leader allocated none.
func (m *Move) Chunk(ctx context.Context) (*dfsv1.ChunkConfig, error) {
	f := m.f
	var made *dfsv1.MadeChunk
	err := f.l.queue.awaitCommit(ctx, f.creation.seq, !m.whole)
	if err == nil {
		made = f.creation.chunk
	}
	if m.asked(made.GetBehind()); made != nil {
		f.chunked()
	}
	if err == nil && m.HeldWrite != nil { // Otherwise Held could overwrite another session's newer bytes.
		err = m.HeldWrite.awaitConfirmed(ctx)
	}
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	f.moving, m.grows, m.Limit = false, false, made.GetWriteLimit()
	return made.GetChunk(), err
}

// Superseded reports whether the file is in a witnessed close, and the leader may have committed
// Held already. That is so if it has not given the file the chunk that its creation asked for.
func (m *Move) Superseded() bool {
	f := m.f
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	return f.closing != nil && f.creation.msg.GetCreate().GetWantChunk() && f.creation.chunk == nil
}

// UseFileDelegation moves the write of Held to the file's delegation, and reports whether there is
// one. From then on other sessions may find the file, and they wait for the write.
func (m *Move) UseFileDelegation() bool {
	l, w := m.f.l, m.HeldWrite
	l.mu.Lock()
	defer l.mu.Unlock()
	d := m.f.delegation
	if !l.delegations.usableLocked(d) || !l.delegations.confirmedLocked(w.delegations[0]) {
		return false
	}
	d.pending++
	l.delegations.releaseLocked(w.delegations...)
	w.delegations = []*delegation{d}
	return true
}
