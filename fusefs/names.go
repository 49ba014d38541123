package fusefs

import (
	"context"
	"errors"
	"syscall"
	"time"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// quietPeriod is how long other clients must have left a directory unchanged before the kernel may
// cache names in it. Invalidating a name takes the directory's lock. If programs on two mounts each
// hold that lock to change a name that the other caches, both wait until the names expire.
const quietPeriod = time.Second

// nameValidity returns how long the kernel may cache a name that is about to be sent with these
// attributes.
func (s *Server) nameValidity(p kcache.Location, a *Attr, first bool) time.Duration {
	parent := s.inodeOf(p.Parent)
	if s.opts.attrValid == 0 && a.Mode&syscall.S_IFMT != syscall.S_IFDIR || s.hiddenACL(parent) {
		return 0
	}
	if client.InSnapshot(a.Inode) && a.Mode&syscall.S_IFMT == syscall.S_IFDIR {
		return 0 // the kernel would let every user into a snapshot that one has entered
	}
	if s.opts.attrValid > 0 {
		return s.opts.attrValid
	}
	if s.attrs.LeasedFor(parent, s.backend.Lease(parent), quietPeriod) &&
		s.names.Grant(p, a.Inode, first, func() bool { return !s.gate.pausing.Load() && s.backend.MayKeepName(parent, p.Name, a.Inode) }) {
		return dfs.NameValid
	}
	return 0
}

// invalidateIfAborted handles the names of a failed remove or rename. If it failed because its
// program was killed, it may still take effect, and the master recalls names only from other
// mounts.
func (s *Server) invalidateIfAborted(ctx context.Context, locations ...kcache.Location) {
	if ctx.Err() != nil {
		for _, p := range locations {
			s.wg.Go(func() { s.names.InvalidateAt(p) })
		}
	}
}

// notifyName invalidates a name in the kernel.
func (s *Server) notifyName(p kcache.Location) error {
	err := s.notifier.Forget(p.Parent, p.Name)
	if err != nil && !errors.Is(err, dfserr.ErrClosed) {
		s.log.Warn("cannot invalidate the kernel's dentries; dentry caching is disabled and path lookups will be slower", "error", err)
	}
	return err
}
