package fusefs

import (
	"encoding/binary"
	"syscall"

	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// recycle returns the request's buffer without a reply, as bazil does for FORGET, the one request
// that has none.
func recycle(h *fuse.Header) { (&fuse.ForgetRequest{Header: *h}).Respond() }

// send writes the reply to request h and returns the request's buffer to bazil. It reports whether
// the kernel has accepted the reply.
func (s *Server) send(h *fuse.Header, r *wire.Reply) bool {
	binary.NativeEndian.PutUint32(r.Bytes[0:], uint32(len(r.Bytes)))
	binary.NativeEndian.PutUint64(r.Bytes[8:], uint64(h.ID))
	_, err := syscall.Write(s.fd, r.Bytes)
	if err != nil && !wire.RequestGone(err) {
		s.log.Debug("reply refused by the kernel", "error", err)
	}
	recycle(h)
	return err == nil
}

// sendReference is send for a reply by which the kernel gets a reference to an inode.
func (s *Server) sendReference(h *fuse.Header, inode dfs.InodeID, r *wire.Reply) {
	if !s.send(h, r) {
		s.attrs.Unref(inode, 1)
	}
}
