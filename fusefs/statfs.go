package fusefs

import (
	"cmp"
	"context"
	"math"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// statfsTimeout is how long statfs(2) waits for fresh totals if it has older ones. A new leader
// delays its answer for some seconds if a chunkserver has died.
const statfsTimeout = time.Second

// usage is what statfs(2) reports for a file or directory.
type usage struct {
	Totals
	quota *client.Quota // the tightest limits; may be nil
}

// usageAt returns the usage for an inode, or the cluster's totals if its quota cannot be read.
func (s *Server) usageAt(ctx context.Context, who client.Caller, inode dfs.InodeID) (usage, error) {
	t, quota, err := s.backend.StatFSAt(ctx, who, inode)
	if err == nil || ctx.Err() != nil {
		return usage{t, &quota}, err
	}
	t, err = s.backend.StatFS(ctx)
	return usage{Totals: t}, err
}

// statfs answers STATFS. Only the root's answer may come from memory, because any other directory
// may have a quota of its own.
func (s *Server) statfs(ctx context.Context, r *fuse.StatfsRequest) error {
	who, inode := s.caller(&r.Header), s.inodeOf(r.Node)
	if inode >= virtualDir {
		inode = s.root
	}
	if inode != s.root {
		u, err := s.usageAt(ctx, who, inode)
		if err == nil {
			s.sendStatfs(r, &u)
		}
		return err
	}
	last := &s.lastKnown.usage
	if last.Load().Capacity > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statfsTimeout)
		defer cancel()
	}
	u, err := s.orLastKnown(ctx, last, func(ctx context.Context) (usage, error) { return s.usageAt(ctx, who, inode) })
	if deadline, ok := ctx.Deadline(); err != nil && ok && !time.Now().Before(deadline) {
		u, err = *last.Load(), nil
	}
	if err != nil {
		return err
	}
	last.Store(&u)
	s.sendStatfs(r, &u)
	return nil
}

func (s *Server) sendStatfs(r *fuse.StatfsRequest, u *usage) {
	s.send(&r.Header, wire.StatfsReply(u.response()))
}

// response shows a quota as a file system of that size. If the cluster has less free space than the
// quota leaves, the size shrinks, so that the used space stays right.
func (u *usage) response() *fuse.StatfsResponse {
	const block = 4096
	capacity, free := u.Capacity, u.Free
	if q := u.quota; q != nil && q.SpaceLimit != client.NoLimit {
		copies := int64(cmp.Or(q.Replication, dfs.DefaultReplication))
		used := min(q.Space, q.SpaceLimit) / copies
		free = min(free*dfs.DefaultReplication/copies, q.SpaceLimit/copies-used)
		capacity = used + free
	}
	inodes, usedInodes := u.inodes(capacity)
	return &fuse.StatfsResponse{
		Blocks: uint64(capacity / block), Bfree: uint64(free / block), Bavail: uint64(free / block),
		Files: uint64(inodes), Ffree: uint64(inodes - usedInodes),
		Bsize: block, Frsize: block, Namelen: dfs.NameMax,
	}
}

// inodes returns the total and the used inodes of a file system of some bytes. Only a quota limits
// them. Otherwise the total is that of an ext4, but at least half of it stays free. As on ext4, it
// fits into 32 bits, or statfs(2) would fail in 32-bit programs.
func (u *usage) inodes(capacity int64) (total, used int64) {
	const bytesPerInode = 16 * dfs.KiB // the default of mkfs.ext4
	if q := u.quota; q != nil && q.NameLimit != client.NoLimit {
		total = min(q.NameLimit, math.MaxUint32)
		return total, min(q.Names, total)
	}
	total = min(max(capacity/bytesPerInode, 2*u.Inodes), math.MaxUint32)
	return total, min(u.Inodes, total/2)
}
