package fusefs

import (
	"context"
	"syscall"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// writeRules says how one WRITE is carried out. The rules come from the flags that the kernel sends
// with each request, not from those of the open: fcntl(2) and pwritev2(2) change them later.
type writeRules struct {
	// append: the bytes go to the current end of the file. The kernel's offset may be out of date.
	append bool
	// direct: the bytes bypass the page cache.
	direct bool
	// sync: the mount must make the bytes durable, because the kernel may send no FSYNC. It sends
	// one after every synchronous write through the page cache, and never for a handle with
	// FOPEN_DIRECT_IO. For O_DIRECT on another handle it sends one unless the write is asynchronous
	// I/O, which the request does not show. That FSYNC then finds the replicas synced.
	sync bool
	// writeBack: the reply need not wait for the replicas.
	writeBack bool
}

func (s *Server) rulesFor(h *fileHandle, r *fuse.WriteRequest) writeRules {
	if r.Flags&fuse.WriteCache != 0 {
		// A mapped page is written at its own offset. The reply waits for the replicas, because the
		// program can learn of an error only from msync.
		return writeRules{}
	}
	flags := uint32(r.FileFlags)
	w := writeRules{append: flags&syscall.O_APPEND != 0, direct: h.directIO || flags&syscall.O_DIRECT != 0}
	synchronous := flags&syscall.O_DSYNC != 0 // O_SYNC includes this bit
	w.sync = synchronous && w.direct
	w.writeBack = !s.opts.sync && !synchronous && !w.append && !w.direct
	return w
}

// writeFile answers WRITE. The data is valid only until the reply, so the backend must be done with
// it by then. It is, because WriteAt and Append either wait for the replicas' acks or make a copy.
func (s *Server) writeFile(ctx context.Context, r *fuse.WriteRequest) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	if err := s.writeAndDrop(ctx, h, r); err != nil {
		s.writeFailed(r, err)
		s.discardWritten(ctx, r)
		return err
	}
	s.wrote(r)
	return nil
}

// writeAndDrop carries out a WRITE, and leaves no page with older bytes.
func (s *Server) writeAndDrop(ctx context.Context, h *fileHandle, r *fuse.WriteRequest) error {
	if r.Flags&fuse.WriteCache != 0 {
		s.mappedWrites.Add(1)
		defer s.mappedWrites.Add(-1)
		s.pages.Overlay(h.inode, r.Offset, r.Data)
		_, err := s.write(ctx, h, r)
		if err != nil {
			h.file.Lost(err)
		}
		return err
	}
	if r.FileFlags&syscall.O_APPEND == 0 { // The kernel writes no page back beyond its old length.
		defer s.pages.BeginOverlay(h.inode, r.Offset, r.Data)()
	}
	if s.mappedWrites.Load() > 0 {
		s.awaitWriteBack(ctx, r)
	}
	at, err := s.write(ctx, h, r)
	if err != nil {
		return err
	}
	if rest := s.stored(r, s.describeWrite(h, r, at)); rest != nil {
		return rest(ctx)
	}
	return nil
}

// stored records that the backend has a write. If pages must be dropped before the reply, it
// returns the function for that, which may block.
func (s *Server) stored(r *fuse.WriteRequest, w kcache.Write) (rest func(context.Context) error) {
	drop := s.pages.Stored(w, s.backend.Lease(w.Inode))
	if drop.Empty() {
		s.pages.Wrote(w)
		return nil
	}
	return func(ctx context.Context) error {
		s.dropDuringChange(ctx, w.Inode, drop, !w.Direct)
		s.pages.Wrote(w)
		if r.FileFlags&syscall.O_APPEND == 0 && s.pages.Mappable(w.Inode) { // The drop may have started a write-back.
			bounded, cancel := context.WithTimeout(ctx, deadlockTimeout)
			defer cancel()
			_ = s.drain(bounded, w.Inode) // The write is stored, and must not fail.
		}
		s.awaitWriteBack(ctx, r)
		return nil
	}
}

// awaitWriteBack waits for the WRITEs of mapped pages that overlap another one.
func (s *Server) awaitWriteBack(ctx context.Context, r *fuse.WriteRequest) {
	_ = s.awaitRunning(ctx, func(request any) bool { // It fails only if the program was killed.
		w, ok := request.(*fuse.WriteRequest)
		return ok && w.Node == r.Node && w.Flags&fuse.WriteCache != 0 && w.Offset < spanOf(r).To && r.Offset < spanOf(w).To
	})
}

// describeWrite returns what kcache.Pages needs to know about a WRITE whose bytes go to an offset.
func (s *Server) describeWrite(h *fileHandle, r *fuse.WriteRequest, at int64) kcache.Write {
	return kcache.Write{
		Inode: h.inode, Handle: uint64(r.Handle), Thread: kcache.Thread(r.Pid), Span: spanOf(r), At: at,
		Direct: bypassesPages(r), Blind: h.directIO && !s.directMmap,
	}
}

func spanOf(r *fuse.WriteRequest) kcache.Span {
	return kcache.Span{From: r.Offset, To: r.Offset + int64(len(r.Data))}
}

// bypassesPages reports whether a WRITE is direct. The flags of its file do not show that, because
// the kernel may cache a part of an O_DIRECT write.
func bypassesPages(r *fuse.WriteRequest) bool { return r.Flags&fuse.WriteLockOwner != 0 }

// refuseZeroed fails a request if it is a write whose bytes the kernel may have zeroed. The program
// gets EINTR, after which most runtimes repeat the call.
func (s *Server) refuseZeroed(request fuse.Request) bool {
	r, ok := request.(*fuse.WriteRequest)
	if !ok || r.Flags&fuse.WriteCache != 0 || bypassesPages(r) || !s.pages.MayBeZeroed(dfs.InodeID(r.Node), kcache.Thread(r.Pid), r.Offset, r.Data) {
		return false
	}
	s.pages.Distrust(dfs.InodeID(r.Node), spanOf(r))
	s.sendError(r, wire.Interrupted)
	s.stats.count(opWrite, &r.Header, 0, context.Canceled)
	return true
}

// write carries out a WRITE and returns the offset at which the bytes went.
func (s *Server) write(ctx context.Context, h *fileHandle, r *fuse.WriteRequest) (at int64, err error) {
	if !dfs.CheckRange(r.Offset, int64(len(r.Data)), dfs.MaxFileLength) {
		return 0, dfserr.Errorf(dfserr.ErrFileTooLarge, "write of %d bytes at %d", len(r.Data), r.Offset)
	}
	if r.Flags&writeKillPriv != 0 {
		if err := s.killPriv(ctx, &r.Header, h.inode); err != nil {
			return 0, err
		}
	}
	if h.directIO && h.hadXattrs.Load() && r.Flags&fuse.WriteCache == 0 {
		if err := s.killCapabilities(ctx, &r.Header, h); err != nil {
			return 0, err
		}
	}
	s.noteWriter(h, r, true)
	w := s.rulesFor(h, r)
	s.pages.Writing(s.describeWrite(h, r, r.Offset))
	if w.append && w.direct {
		if err := s.awaitEarlierParts(ctx, r); err != nil {
			return 0, err
		}
	}
	data := r.Data
	if r.Flags&fuse.WriteCache != 0 {
		data = data[:min(int64(len(data)), max(0, s.pages.MappedEnd(h.inode)-r.Offset))]
	}
	if at = r.Offset; w.append {
		if at, err = h.file.Append(ctx, data); err == nil && !w.direct {
			s.noteCachedAppend(h, r, at)
		}
	} else if len(data) > 0 {
		err = h.file.WriteAt(ctx, data, at, w.writeBack)
	}
	if err == nil && w.sync {
		err = h.file.Sync(ctx)
	}
	if err == nil && r.Flags&fuse.WriteCache != 0 {
		// After a write-back the kernel still accepts attribute replies that were sent before it.
		s.attrs.Invalidate(h.inode)
	}
	return at, err
}

// awaitEarlierParts keeps the parts of a long direct append in order. The kernel may send them all
// at once, with rising offsets, while it holds the inode's lock.
func (s *Server) awaitEarlierParts(ctx context.Context, r *fuse.WriteRequest) error {
	if r.ID&wire.Resent != 0 { // The kernel resends in no particular order, and a mark comes last.
		if err := s.mark(ctx, s.inodeOf(r.Node)); err != nil {
			return err
		}
	}
	s.owners.reading.Lock() // every request that was read before this one is in s.running now
	handle, offset := r.Handle, r.Offset
	s.owners.reading.Unlock()
	return s.awaitRunning(ctx, func(request any) bool {
		other, ok := request.(*fuse.WriteRequest)
		return ok && other.Handle == handle && other.Offset < offset
	})
}

// wrote replies to a successful write.
func (s *Server) wrote(r *fuse.WriteRequest) {
	uid := r.Uid
	if r.Flags&fuse.WriteCache != 0 { // The kernel writes mapped pages in its own name.
		if h, err := s.file(r.Handle); err == nil {
			uid = h.opener
		}
	}
	s.stats.users.Add(uid, 0, 0, len(r.Data))
	s.stats.writtenBytes.Add(int64(len(r.Data)))
	s.send(&r.Header, wire.WriteReply(len(r.Data)))
}

// discardWritten precedes the reply to a write that has failed. The kernel's pages may have bytes
// that the cluster lacks, also of earlier writes.
func (s *Server) discardWritten(ctx context.Context, r *fuse.WriteRequest) {
	inode := s.inodeOf(r.Node)
	s.pages.Distrust(inode, kcache.WholeFile())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deadlockTimeout)
	defer cancel()
	_, _ = s.notifier.TryDropPages(ctx, r.Node, 0, kcache.WholeFile().To) // Only mappings need it before the next refresh.
}
