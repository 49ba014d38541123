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
	case r.Size-n < page && r.Offset+int64(n) >= s.pages.Length(inode): // the kernel asks for whole pages
	case r.Size > page:
		return dfserr.Errorf(dfserr.ErrStaleInode, "read-ahead beyond the end of inode %d", inode)
	default:
		s.pages.RecordShortRead(inode, r.Offset+int64(n))
	}
	return nil
}
