package fusefs

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfserr"
)

// statusName is the extended attribute of the mount's root in which the mount reports its status.
// The files under /.dfs are not enough: to reach them the kernel needs the root's attributes, for
// which the mount may have to call a master. The kernel passes attributes in the system namespace
// on unchecked (xattr_permission in fs/xattr.c), so this works even while no master answers.
const statusName = "system.dfs.status"

// flushName is an attribute of every file and directory. Reading it flushes the mount. It exists
// because most kernels do not forward syncfs(2).
const flushName = "system.dfs.flush"

// clusterName is an attribute of every file and directory. Its value is the id of the cluster, as
// eight bytes in big-endian order.
const clusterName = "system.dfs.cluster"

// originName is an attribute of every file and directory. Its value is Options.Origin.
const originName = "system.dfs.origin"

// maxStatus bounds the size of the status, in bytes.
const maxStatus = 4096

// Status returns the result of Options.Status from the process that serves the mount on dir. It
// fails if no mount there supports the query.
func Status(dir string) ([]byte, error) {
	buf := make([]byte, maxStatus)
	n, err := unix.Lgetxattr(dir, statusName, buf)
	if err != nil {
		return nil, fmt.Errorf("querying the mount on %s: %w", dir, err)
	}
	return buf[:n], nil
}

// Flush returns when all completed operations on the mount that contains path are durable in the
// cluster. It returns ErrUnsupported if that is not a dfs mount, or one that does not support
// flushing. It fails while the mount refuses to open files that TakeLostFiles would return, and
// once if a power failure of the servers or a restore has taken writes of this user.
func Flush(path string) error {
	_, err := unix.Getxattr(path, flushName, nil)
	if wire.UnknownAttribute(err) {
		return dfserr.ErrUnsupported
	}
	return err
}

// ClusterOf returns the cluster of the mount that contains path. It returns ErrUnsupported if that
// is not a dfs mount, or one of release 0.4.0 or earlier.
func ClusterOf(path string) (client.ClusterID, error) {
	var id [8]byte
	_, err := unix.Getxattr(path, clusterName, id[:])
	if wire.UnknownAttribute(err) {
		return 0, dfserr.ErrUnsupported
	}
	return client.ClusterID(binary.BigEndian.Uint64(id[:])), err
}

// OriginOf returns the masters and the directory of the mount that contains path, as MASTERS:/DIR.
// The list of mounts may have fstab's spelling instead, which need name neither. OriginOf returns
// ErrUnsupported if that is not a dfs mount, or one of release 0.7.0 or earlier, whose source
// always has this form.
func OriginOf(path string) (string, error) {
	buf := make([]byte, 4*maxStatus)
	n, err := unix.Getxattr(path, originName, buf)
	if wire.UnknownAttribute(err) {
		return "", dfserr.ErrUnsupported
	}
	return string(buf[:max(0, n)]), err
}

// controlXattr answers GETXATTR for the names above. ok is false for other names.
func (s *Server) controlXattr(ctx context.Context, r *fuse.GetxattrRequest) (ok bool, err error) {
	if r.Name == clusterName {
		cluster := s.backend.ClusterID()
		if cluster == 0 {
			return true, dfserr.ErrNoAttr
		}
		return true, s.sendXattr(&r.Header, r.Size, binary.BigEndian.AppendUint64(nil, uint64(cluster)))
	}
	if ok, err := s.reservationXattr(ctx, r); ok {
		return true, err
	}
	if r.Name == lossesName {
		return true, s.nameLosses(ctx, r)
	}
	if r.Name != flushName {
		return s.statusXattr(r)
	}
	err = s.flushMount(ctx, s.caller(&r.Header).UID)
	if earlier := s.syncErr.Swap(nil); earlier != nil {
		err = *earlier
	}
	if err = cmp.Or(err, s.blockingLoss(r)); err != nil {
		return true, err
	}
	return true, s.sendXattr(&r.Header, r.Size, nil)
}

// syncFS answers SYNCFS. The backend reports a loss only once, and sync(2) discards errors, so the
// mount keeps the error for Flush.
func (s *Server) syncFS(ctx context.Context, r *wire.SyncFSRequest) error {
	err := s.flushMount(ctx, s.caller(&r.Header).UID)
	if err != nil && ctx.Err() == nil {
		s.syncErr.Store(&err)
	}
	if err := cmp.Or(err, s.blockingLoss(r)); err != nil {
		return err
	}
	s.sendBytes(r, nil)
	return nil
}

// flushMount makes all completed operations durable, for a user.
func (s *Server) flushMount(ctx context.Context, uid uint32) error {
	return cmp.Or(s.flushAll(ctx, true, uid), s.backend.Flush(ctx), s.takeLostWrites(ctx, uid))
}

// blockingLoss returns an error if a crash has lost writes of which the caller must still learn.
func (s *Server) blockingLoss(r fuse.Request) error {
	if lost := s.blocking(s.losses.concerning(s.caller(r.Hdr()).UID)); len(lost) > 0 {
		return s.lossError(r, lost[0].inode)
	}
	return nil
}

// statusXattr answers GETXATTR for statusName and originName only. It never blocks.
func (s *Server) statusXattr(r *fuse.GetxattrRequest) (ok bool, err error) {
	if r.Name == originName {
		return true, s.sendXattr(&r.Header, r.Size, []byte(s.origin))
	}
	if r.Node != fuse.RootID || r.Name != statusName || s.stats.status == nil {
		return false, nil
	}
	text := s.stats.status()
	return true, s.sendXattr(&r.Header, r.Size, text[:min(len(text), maxStatus)])
}
