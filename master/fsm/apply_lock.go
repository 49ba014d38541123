package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// lock grants a lock that is free, or releases locks. The command's index is the lock's fencing
// token.
func (o op) lock(c *dfsv1.LockCommand) (*dfsv1.Result, error) {
	r := c.GetRequest()
	inode := dfs.InodeID(r.GetInode())
	kind, l := LockOf(o.env.Session, r.GetLock())
	if r.GetUnlock() {
		held, err := locks.Unlock(o.t, inode, kind, l.Owner, l.First, l.Last)
		return &dfsv1.Result{LocksHeld: int64(held)}, err
	}
	if _, err := namespace.Get(o.t, inode); err != nil {
		return nil, err
	}
	if c.GetPromised() {
		return nil, dfserr.Errorf(dfserr.ErrWouldBlock, "bytes %d to %d of inode %d, promised to another", l.First, l.Last, inode)
	}
	held, err := locks.Set(o.t, locks.Env{Index: o.env.Index}, inode, kind, l)
	if err == nil && l.Guard {
		err = o.guard(inode)
	}
	return &dfsv1.Result{LocksHeld: int64(held)}, err
}

// guard marks a file that gets a guarded lock, and fences it. The caller needs write permission.
// The mark is never cleared: it only makes writes check the locks. The inode's version stays the
// same.
func (o op) guard(id dfs.InodeID) error {
	n, err := namespace.GetFile(o.t, id)
	if err == nil {
		err = namespace.Check(o.env.Caller, id, &n, permission.Write)
	}
	if err == nil {
		err = o.t.mayChange(id)
	}
	if err != nil || n.Guarded && n.Chunks == 0 {
		return err
	}
	if n.Guarded = true; n.Chunks > 0 {
		n.FencedAt = o.env.Index
	}
	o.t.SetInode(id, n)
	return nil
}
