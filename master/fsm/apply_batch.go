package fsm

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// A batch is atomic because it is one command, and a failed command leaves no changes
// (docs/design/metadata.md).

// batch checks the conditions, and then applies the changes in order.
func (o op) batch(r *dfsv1.BatchRequest) (*dfsv1.Result, error) {
	if n := max(len(r.GetChanges()), len(r.GetConditions())); n > dfs.BatchMax {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d changes or conditions, the limit is %d", n, dfs.BatchMax)
	}
	if err := o.t.check(o.env.Caller, o.env.Session, r.GetConditions(), o.t.rules.asRead); err != nil {
		return nil, err
	}
	if o.cmd.GetExpires() != nil {
		return &dfsv1.Result{}, o.expireBatch(r)
	}
	return &dfsv1.Result{}, o.batchChanges(r)
}

func (o op) batchChanges(r *dfsv1.BatchRequest) error {
	totals, err := o.t.Totals()
	if err != nil {
		return err
	}
	return o.checkUnlinksBelow(totals.NextInode, func(tx namespace.Txn) error {
		for i, c := range r.GetChanges() {
			if err := o.batchChange(tx, c); err != nil {
				return dfserr.Errorf(err, "change %d of the batch", i+1)
			}
		}
		return nil
	})
}

// batchChange applies one change. It removes names through tx, which tracks unlinked directories.
func (o op) batchChange(tx namespace.Txn, change *dfsv1.BatchChange) (err error) {
	free := func(parent *dfsv1.Ref, name []byte) error {
		if !change.GetReplace() {
			return nil
		}
		p, err := namespace.LookupPlace(tx, o.env.Caller, RefOf(parent), name)
		if err != nil || p.Child == 0 {
			return err
		}
		return namespace.Remove(tx, o.env, namespace.Ref{Inode: p.Dir}, name, namespace.File)
	}
	switch c := change.GetChange().(type) {
	case *dfsv1.BatchChange_Create:
		if err := free(c.Create.GetParent(), c.Create.GetName()); err != nil {
			return err
		}
		if _, err = o.create(c.Create); o.t.truncated != 0 || errors.Is(err, dfserr.ErrBusy) { // truncating chunks needs fencing
			err = dfserr.Errorf(dfserr.ErrFileTooLarge, "%q has chunks, which a batch cannot truncate: remove the file first",
				c.Create.GetName())
		}
	case *dfsv1.BatchChange_Remove:
		err = namespace.Remove(tx, o.env, RefOf(c.Remove.GetParent()), c.Remove.GetName(), namespace.Any)
	case *dfsv1.BatchChange_Rename:
		_, _, err = namespace.Rename(tx, o.env, renameArgs(c.Rename))
	case *dfsv1.BatchChange_Link:
		p, perr := namespace.LookupPlace(tx, o.env.Caller, RefOf(c.Link.GetParent()), c.Link.GetName())
		if id, _, err := namespace.Resolve(tx, o.env.Caller, RefOf(c.Link.GetTarget())); change.GetReplace() && perr == nil && err == nil && p.Child == id {
			return nil // the name already links to the target
		}
		if err = free(c.Link.GetParent(), c.Link.GetName()); err == nil {
			_, err = o.link(c.Link)
		}
	case *dfsv1.BatchChange_SetAttr:
		_, err = o.setAttr(c.SetAttr)
	case *dfsv1.BatchChange_SetXattr:
		_, err = o.setXattr(c.SetXattr)
	default:
		err = dfserr.Errorf(dfserr.ErrUnsupported, "this master does not support this kind of change")
	}
	return err
}

// Check returns ErrConflict if a condition of the batch does not hold, or ErrLocksLost if that
// condition is about a lock.
func (v *View) Check(r *dfsv1.BatchRequest) error {
	h := r.GetHeader()
	return v.checkDelegations(v.check(CallerOf(h.GetCaller()), dfs.SessionID(h.GetSession()), r.GetConditions(), true))
}

// check returns the error for the first condition that does not hold. knowsAsRead is rules.asRead.
func (r *reader) check(c permission.Caller, session dfs.SessionID, conditions []*dfsv1.Condition, knowsAsRead bool) error {
	for _, want := range conditions {
		ref, kind := want.GetRef(), want.GetKind()
		id, n, err := namespace.Resolve(r, c, RefOf(ref))
		if kind == dfsv1.Condition_AS_READ && knowsAsRead && (err == nil || namespace.IsPathError(err)) {
			if dfserr.Reason(err) != want.GetErrorReason() {
				return dfserr.Errorf(dfserr.ErrConflict, "%q has changed", ref.GetPath())
			}
			if err != nil {
				continue
			}
			kind = dfsv1.Condition_UNCHANGED
		}
		absent := errors.Is(err, dfserr.ErrNotExist) || errors.Is(err, dfserr.ErrNotDir) || errors.Is(err, dfserr.ErrStaleInode)
		if err != nil && !absent {
			return err
		}
		same := uint64(id) == want.GetInode()
		switch kind {
		case dfsv1.Condition_ABSENT:
			if !absent {
				return dfserr.Errorf(dfserr.ErrConflict, "%q exists", ref.GetPath())
			}
		case dfsv1.Condition_UNCHANGED:
			if absent || !same || uint64(n.Version) != want.GetVersion() {
				return dfserr.Errorf(dfserr.ErrConflict, "%q has changed", ref.GetPath())
			}
			if n.TailOpen {
				return dfserr.Errorf(dfserr.ErrInvalid, "%q is open for writing, so a change to it cannot be detected until it is closed",
					ref.GetPath())
			}
		case dfsv1.Condition_LOCKED:
			held, _, err := r.Locks(id)
			if err != nil {
				return err
			}
			if absent || !same ||
				!slices.ContainsFunc(held.Flock, func(l locks.Lock) bool { return l.Owner.Session == session && uint64(l.Since) == want.GetVersion() }) {
				return dfserr.Errorf(dfserr.ErrLocksLost, "the lock on %q", ref.GetPath())
			}
		default:
			return dfserr.Errorf(dfserr.ErrUnsupported, "this master does not support this kind of condition")
		}
	}
	return nil
}
