package fusefs

import (
	"context"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// viewRead is the size from which a READ is answered from the backend's buffers.
const viewRead = 64 * dfs.KiB

// fillsPages reports whether a READ of a file goes into the page cache.
func fillsPages(r *fuse.ReadRequest) bool { return r.Flags&fuse.ReadLockOwner == 0 }

// readFile answers a READ.
func (s *Server) readFile(ctx context.Context, r *fuse.ReadRequest) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	if h.directIO {
		if _, _, err := s.backend.GetAttrShared(ctx, h.inode); err != nil {
			return err
		}
	}
	if fillsPages(r) {
		s.pages.Filling(h.inode, kcache.Span{From: r.Offset, To: r.Offset + int64(r.Size)}, kcache.Thread(r.Pid))
	}
	out := wire.NewReadReply(r.Size)
	defer out.Recycle()
	var n int
	if r.Size >= viewRead {
		var release func()
		n, out.Views, release, err = h.file.ReadViews(ctx, out.Bytes[wire.OutHeaderSize:], r.Offset)
		defer release()
	} else {
		n, err = h.file.ReadAt(ctx, out.Bytes[wire.OutHeaderSize:], r.Offset)
	}
	if err != nil {
		return err
	}
	if fillsPages(r) && out.Views == nil {
		s.pages.Overlay(h.inode, r.Offset, out.Bytes[wire.OutHeaderSize:][:n])
	}
	if n < r.Size && fillsPages(r) {
		s.pages.ReadEnded(h.inode, r.Offset+int64(n))
	}
	if n > 0 && !fillsPages(r) && s.pages.Exceeds(h.inode, r.Offset+int64(n)) { // It has seen a running write.
		s.attrs.Invalidate(h.inode)
	}
	if h.atime {
		s.backend.Accessed(h.inode)
	}
	s.stats.readBytes.Add(int64(n))
	s.stats.users.Add(r.Uid, 0, n, 0)
	out.Bytes = out.Bytes[:wire.OutHeaderSize+n]
	out.MayBlock = !fillsPages(r)
	s.gate.beginReply()
	defer s.gate.replying.Add(-1)
	s.send(&r.Header, out)
	return nil
}
