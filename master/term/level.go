package term

import (
	"slices"

	"dfs/internal/claim"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// fitLevel adapts a command to the current apply level, or returns ErrUnsupported.
func (t *Term) fitLevel(cmd *dfsv1.Command) error {
	if server := cmd.GetServer(); server != nil && t.Level < fsm.LevelPolicies {
		server.Class = "" // the server's registration after the upgrade records it
	}
	if session := cmd.GetOpenSession(); session != nil && t.Level < fsm.LevelLosses {
		session.Software = ""
	}
	if session := cmd.GetOpenSession(); session != nil && t.Level < fsm.LevelMirrors {
		session.Mirror = 0
	}
	if t.Level < fsm.LevelGateway {
		dropInnerLimits(cmd)
	}
	asRead := func(c *dfsv1.Condition) bool {
		return c.GetKind() == dfsv1.Condition_AS_READ || c.GetErrorReason() != ""
	}
	setsXattr := func(c *dfsv1.BatchChange) bool { return c.GetSetXattr() != nil }
	if t.Level < fsm.LevelReads && slices.ContainsFunc(cmd.GetBatch().GetConditions(), asRead) ||
		t.Level < fsm.LevelXattrs && slices.ContainsFunc(cmd.GetBatch().GetChanges(), setsXattr) {
		return dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support this operation: upgrade them, and then run 'dfs admin masters lead'")
	}
	if t.Level >= fsm.LevelPrograms {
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
		return dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support this operation: upgrade them, and then run 'dfs admin masters lead'")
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
