package fusefs

import (
	"context"
	"errors"
	"syscall"

	"bazil.org/fuse"

	"dfs/fusefs/internal/guard"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file handles files that grow past the page cache. The kernel pads a file's last page with
// zeros, and a reply with a greater length would expose them (fuse_change_attributes in Linux):
//
//  1. A program calls stat, and its thread raises the length.
//  2. Another program reads the cached page up to the new length.
//  3. The first thread drops the pages.
//
// So the mount drops the pages before such a reply. That makes the kernel discard the reply, apart
// from what stat returns, so the mount sets the length by a notification, which no invalidation
// can undo (docs/design/caching.md).

// outgrown reports whether announceGrowth has work to do.
func (s *Server) outgrown(thread uint32, a *Attr) bool {
	return s.pages.Outgrown(a.raw(), thread, s.backend.Lease)
}

// announceGrowth must precede a reply with the attributes of an existing file. The request must
// hold a slot.
func (s *Server) announceGrowth(ctx context.Context, thread uint32, a *Attr) {
	if !s.outgrown(thread, a) {
		return
	}
	<-s.slots // The invalidation waits for READs, which need slots.
	defer func() { s.slots <- struct{}{} }()
	attr := *a
	select {
	case <-s.start(func() { s.grow(thread, &attr) }):
	case <-ctx.Done():
	}
}

func (s *Server) grow(thread uint32, a *Attr) {
	node := fuse.NodeID(a.Inode)
	if s.dropPages(node, a.Inode); !s.pages.MayRaise(a.raw(), thread) {
		return
	}
	err := s.notifier.RaiseLength(node, a.Length)
	if err != nil && !errors.Is(err, dfserr.ErrClosed) { // The guard is missing or too old, as in dropPages.
		err = guard.RaiseLength(s.fd, node, a.Length)
	}
	if err != nil {
		s.log.Debug("cannot raise the kernel's length of a file", "inode", a.Inode, "error", err)
		return
	}
	s.pages.Extended(a.Inode, a.Length)
	// A reader would fill the empty page in its own thread. Unlocking it would wake the next
	// invalidation at the worst moment, just before that reader looks at the length.
	s.dropPagesFrom(node, a.Inode, a.Length-1)
}

// noteAppender records a thread that has opened a file, if it may append through the page cache.
func (s *Server) noteAppender(thread uint32, inode dfs.InodeID, flags uint32) {
	if flags&(syscall.O_ACCMODE|syscall.O_APPEND|syscall.O_DIRECT) == syscall.O_RDWR|syscall.O_APPEND {
		s.pages.MayAppend(inode, thread)
	}
}
