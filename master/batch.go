package master

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chans"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// batch applies changes atomically (docs/adr/0053-batches.md). Without changes it only checks the
// conditions, and writes nothing.
func (l *leader) batch(ctx context.Context, r *dfsv1.BatchRequest) (*dfsv1.BatchReply, error) {
	if err := checkBatch(r); err != nil {
		return nil, err
	}
	if len(r.GetChanges()) == 0 {
		v, err := l.read(ctx, r.GetMinIndex())
		if err != nil {
			return nil, err
		}
		defer v.Close()
		return &dfsv1.BatchReply{Index: uint64(v.Index())}, v.Check(r)
	}
	res, err := l.proposeUnnaming(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Batch{Batch: r}})
	if err != nil {
		return nil, err
	}
	chans.Poke(l.reclaim)
	return &dfsv1.BatchReply{Index: res.GetIndex()}, nil
}

// checkBatch bounds what goes into the log, and rejects changes that need more than one command.
func checkBatch(r *dfsv1.BatchRequest) error {
	h := r.GetHeader()
	if err := checkHeader(h); err != nil {
		return err
	}
	h.Names, h.Covers = false, nil
	if n := max(len(r.GetChanges()), len(r.GetConditions())); n > dfs.BatchMax {
		return dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d changes or conditions, the limit is %d", n, dfs.BatchMax)
	}
	if n := proto.Size(r); n > dfs.BatchBytes {
		return dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d bytes, the limit is %d", n, dfs.BatchBytes)
	}
	for _, c := range r.GetChanges() {
		create, set := c.GetCreate(), c.GetSetAttr()
		if create.GetOpen() || create.GetWantChunk() || create.GetUnnamed() ||
			create.GetMakeParents() || set != nil && (set.Replication != nil || set.Flags != nil) {
			return dfserr.Errorf(dfserr.ErrInvalid, "a batch opens no files, makes no parents, and sets neither replication nor flags")
		}
	}
	return nil
}

// fitLevel adapts a command to the current apply level, or returns ErrUnsupported.
func (l *leader) fitLevel(cmd *dfsv1.Command) error {
	if l.level < fsm.LevelGateway {
		dropInnerLimits(cmd)
	}
	asRead := func(c *dfsv1.Condition) bool {
		return c.GetKind() == dfsv1.Condition_AS_READ || c.GetErrorReason() != ""
	}
	if l.level < fsm.LevelReads && slices.ContainsFunc(cmd.GetBatch().GetConditions(), asRead) {
		return dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know this: upgrade them")
	}
	if l.level >= fsm.LevelPrograms {
		return nil
	}
	newer := cmd.GetBatch() != nil || cmd.GetLock().GetRequest().GetLock().GetGuard()
	look := func(create *dfsv1.CreateRequest, set *dfsv1.SetAttrRequest) {
		if create != nil {
			create.Masked = 0 // this level has no ACLs
		}
		newer = newer || create.GetUnnamed() || set != nil && set.Flags != nil
	}
	look(cmd.GetCreate(), cmd.GetSetAttr())
	for _, c := range cmd.GetChangeNames().GetChanges() {
		look(c.GetCreate(), c.GetSetAttr())
	}
	if newer {
		return dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know this: upgrade them")
	}
	return nil
}

// dropInnerLimits clears Within and Key in the requests nested in a command, because older masters
// would stop on those fields. Nested headers are ignored, so no earlier check has rejected them.
func dropInnerLimits(cmd *dfsv1.Command) {
	drop := func(c *dfsv1.Caller) { c.Within, c.Key = nil, "" }
	for _, c := range cmd.GetBatch().GetChanges() {
		claim.Callers(claim.Batched(c), drop)
	}
	for _, c := range cmd.GetChangeNames().GetChanges() {
		claim.Callers(claim.Change(c), drop)
		claim.Callers(c.GetCommit().GetRename(), drop)
	}
}
