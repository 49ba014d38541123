package fusefs

import (
	"cmp"
	"context"
	"fmt"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

// A mount tells about itself in an extended attribute of the directory that is mounted, and not
// only in files under /.dfs: the kernel finds those by way of the directory's attributes, for which
// the mount may have to ask a master. An attribute of this namespace it passes on unseen
// (xattr_permission in fs/xattr.c), so the answer comes also while no master does.
const statusName = "system.dfs.status"

// flushName is an attribute of every file and directory, by reading which a mount is flushed. The
// kernel does not pass syncfs(2) on.
const flushName = "system.dfs.flush"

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

// Flush returns when the cluster has on stable storage all that programs have done on the mount
// that path is on. ErrUnsupported: that is no mount of dfs, or one that does not know the question.
func Flush(path string) error {
	_, err := unix.Getxattr(path, flushName, nil)
	if unknownAttribute(err) {
		return dfserr.ErrUnsupported
	}
	return err
}

// controlXattr answers these questions; ok is false for every other.
func (s *Server) controlXattr(ctx context.Context, r *fuse.GetxattrRequest) (ok bool, err error) {
	if r.Name != flushName {
		return s.statusXattr(r)
	}
	if err := cmp.Or(s.flushAll(ctx, true), s.backend.Flush(ctx)); err != nil {
		return true, err
	}
	return true, s.sendXattr(&r.Header, r.Size, nil)
}

// statusXattr is asked for the status alone. It never waits.
func (s *Server) statusXattr(r *fuse.GetxattrRequest) (ok bool, err error) {
	if r.Node != fuse.RootID || r.Name != statusName || s.stats.status == nil {
		return false, nil
	}
	text := s.stats.status()
	return true, s.sendXattr(&r.Header, r.Size, text[:min(len(text), maxStatus)])
}
