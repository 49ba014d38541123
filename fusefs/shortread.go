package fusefs

import (
	"os"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file handles short reads. When a READ for the page cache comes back short, the kernel
// assumes that the file ends there. It then discards the replies to all GETATTRs in flight,
// including one that should tell a read that the pages are stale. Of several short READs it
// believes the first, which may lie far beyond the real end.
//
// So a multi-page READ that hits an end unknown to the kernel fails. It is read-ahead, and the
// kernel retries page by page for the data that a program needs. A single-page READ may be such a
// retry, so the mount answers it. The next GETATTR before a read then drops the pages explicitly,
// because its reply may be discarded.

// checkShortRead handles a READ that got only n bytes. It returns the error to reply with, if any.
func (s *Server) checkShortRead(r *fuse.ReadRequest, inode dfs.InodeID, n int) error {
	page := os.Getpagesize()
	switch {
	case r.Flags&fuse.ReadLockOwner != 0: // the read bypasses the page cache
	case r.Size-n < page && r.Offset+int64(n) >= s.pages.length(inode): // the kernel asks for whole pages
	case r.Size > page:
		return dfserr.Errorf(dfserr.ErrStaleInode, "read-ahead beyond the end of inode %d", inode)
	default:
		s.pages.recordShortRead(inode, r.Offset+int64(n))
	}
	return nil
}

// length returns the length of an open file as last sent to the kernel.
func (p *pages) length(inode dfs.InodeID) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		return f.length
	}
	return 0
}

// recordShortRead records that a READ is about to show the kernel an earlier end of file than it
// knows.
func (p *pages) recordShortRead(inode dfs.InodeID, end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil && (!f.shortRead || end < f.shortAt) {
		f.shortRead, f.shortAt = true, end
	}
}

// mustDrop reports whether a file's pages must be dropped before the kernel gets these attributes
// for a read. Dropping makes the kernel discard the attributes for certain. So it is skipped if the
// file has grown again, which the kernel can learn only from them.
func (p *pages) mustDrop(a *Attr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f != nil && f.shortRead && a.Length <= f.shortAt
}
