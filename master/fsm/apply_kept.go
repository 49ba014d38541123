package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// MaxKeptOrphans bounds the orphans that one command may keep.
const MaxKeptOrphans = 8192

func (o op) keepOrphansCommand(r *dfsv1.KeepOrphansCommand) (*dfsv1.Result, error) {
	if len(r.GetInodes()) > MaxKeptOrphans {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "keep %d orphans, the limit is %d", len(r.GetInodes()), MaxKeptOrphans)
	}
	return &dfsv1.Result{}, o.keepOrphans(r.GetInodes(), r.GetClients())
}

// keepOrphans records that some more silent clients may have orphans open, so that the next leader
// keeps them too.
func (o op) keepOrphans(inodes []uint64, clients uint32) error {
	for _, inode := range dfs.Recast[dfs.InodeID](inodes) {
		orphan, ok, err := o.t.Orphan(inode)
		if err != nil {
			return err
		}
		if ok {
			orphan.KeptFor, orphan.KeptAt = orphan.KeptFor+clients, o.env.Now
			o.t.SetOrphan(inode, orphan)
		}
	}
	return nil
}
