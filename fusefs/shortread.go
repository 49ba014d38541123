package fusefs

import (
	"os"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Short reads. When a READ for its pages comes back short, the kernel takes the file to end there.
// It then throws away the answer to every GETATTR that is under way, also the one by which a read
// is to learn that the pages are old. And of several short READs it believes the first, which may
// lie far beyond the end. So a READ that meets an end of which the kernel does not know fails, if
// it is for several pages: that is read-ahead, and the kernel asks again, page by page, for what a
// program needs. A READ for one page may be such a question, and is answered. The next GETATTR
// before a read then drops the pages itself, as its answer may fail to.

// checkShortRead is told that a READ has got only n bytes, and returns the error to answer with, if any.
func (s *Server) checkShortRead(r *fuse.ReadRequest, inode dfs.InodeID, n int) error {
	page := os.Getpagesize()
	switch {
	case r.Flags&fuse.ReadLockOwner != 0: // it goes around the pages
	case r.Size-n < page && r.Offset+int64(n) >= s.pages.length(inode): // the kernel asks for whole pages
	case r.Size > page:
		return dfserr.Errorf(dfserr.ErrStaleInode, "read-ahead beyond the end of inode %d", inode)
	default:
		s.pages.recordShortRead(inode, r.Offset+int64(n))
	}
	return nil
}

// length returns the length of an open file that the kernel was told last.
func (p *pages) length(inode dfs.InodeID) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil {
		return f.length
	}
	return 0
}

// recordShortRead notes that the kernel is about to learn from a READ that a file ends earlier than it was
// told.
func (p *pages) recordShortRead(inode dfs.InodeID, end int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.files[inode]; f != nil && (!f.shortRead || end < f.shortAt) {
		f.shortRead, f.shortAt = true, end
	}
}

// mustDrop reports whether the pages of a file are to be dropped before the kernel is told these
// attributes for a read. That makes it throw them away for certain, so it is not done when the file
// has grown again: only they can tell so.
func (p *pages) mustDrop(a *Attr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[a.Inode]
	return f != nil && f.shortRead && a.Length <= f.shortAt
}
