package fusefs

import (
	"bazil.org/fuse"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// All replies go through send. The Respond methods of bazil cannot answer a request that has given
// up its buffer (wire.Detach).

// send writes the reply to request h and returns the request's buffer to bazil. It reports whether
// the kernel has accepted the reply.
func (s *Server) send(h *fuse.Header, r *wire.Reply) bool {
	if s.opts.observer != nil {
		s.opts.observer.replying(h.ID)
	}
	err := r.Send(s.fd, h.ID)
	if err != nil && !wire.RequestGone(err) {
		s.log.Debug("reply refused by the kernel", "error", err)
	}
	wire.Release(h)
	return err == nil
}

// sendReference is send for a reply by which the kernel gets a reference to an inode.
func (s *Server) sendReference(h *fuse.Header, inode dfs.InodeID, r *wire.Reply) {
	if !s.send(h, r) {
		s.attrs.Unref(inode, 1)
	}
}

// sendBytes sends a successful reply whose body is data, which may be empty.
func (s *Server) sendBytes(r fuse.Request, data []byte) {
	out := wire.NewReply(len(data))
	out.Bytes, out.MayBlock = append(out.Bytes, data...), inBackground(r)
	s.send(r.Hdr(), out)
}

// sendError fails a request with the errno in err.
func (s *Server) sendError(r fuse.Request, err error) {
	out := wire.ErrorReply(err)
	out.MayBlock = inBackground(r)
	s.send(r.Hdr(), out)
}

// sendOpened answers an OPEN or OPENDIR.
func (s *Server) sendOpened(r fuse.Request, handle fuse.HandleID, flags fuse.OpenResponseFlags) {
	out := wire.NewReply(16)
	out.OpenOut(uint64(handle), uint32(flags))
	s.send(r.Hdr(), out)
}
