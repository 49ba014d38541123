package fusefs

import (
	"fmt"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"
)

// A mount tells about itself in an extended attribute of the directory that is mounted, and not
// only in files under /.dfs: the kernel finds those by way of the directory's attributes, for which
// the mount may have to ask a master. An attribute of this namespace it passes on unseen
// (xattr_permission in fs/xattr.c), so the answer comes also while no master does.
const statusName = "system.dfs.status"

// maxStatus bounds an answer, in bytes.
const maxStatus = 4096

// Status returns what the process that serves the mount on dir says through Options.Status. An
// error: nothing is mounted there that knows the question.
func Status(dir string) ([]byte, error) {
	buf := make([]byte, maxStatus)
	n, err := unix.Lgetxattr(dir, statusName, buf)
	if err != nil {
		return nil, fmt.Errorf("asking the mount on %s: %w", dir, err)
	}
	return buf[:n], nil
}

// statusAsked answers that question; ok is false for every other.
func (s *Server) statusAsked(r *fuse.GetxattrRequest) (ok bool, err error) {
	if r.Node != fuse.RootID || r.Name != statusName || s.stats.status == nil {
		return false, nil
	}
	text := s.stats.status()
	return true, s.sendXattr(&r.Header, r.Size, text[:min(len(text), maxStatus)])
}
