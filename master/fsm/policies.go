package fsm

import (
	"bytes"
	"cmp"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file stores the directories' storage policies, and applies them to new files and chunks
// (docs/design/repair.md#storage-policies). The state machine does that itself, so that no client
// or delegation can keep an outdated policy.

// Policy is a storage policy, which is shared, and the directory that has it. The zero value stands
// for none, and its getters return the defaults.
type Policy struct {
	Dir dfs.InodeID
	*dfsv1.StoragePolicy
}

// Code returns the code of idle files, or the zero value if they stay replicated.
func (p Policy) Code() dfs.Code {
	return dfs.Code{Data: int(p.GetDataFragments()), Parity: int(p.GetParityFragments())}
}

// MayHavePolicies returns false only if the applied state has no policy. It reads nothing, so a
// cluster without policies pays for no lookup. No result of a command may depend on it otherwise,
// because it can differ between replicas.
func (f *FSM) MayHavePolicies() bool { return !f.noPolicies.Load() }

// hasPolicies reports whether any directory has a policy, even a removed one.
func (r *reader) hasPolicies() (found bool) {
	_ = r.scanIDs(schema.KeyPolicies, 0, func(uint64, any) bool { // fail keeps any error
		found = true
		return false
	})
	return found
}

// policyAt returns the nearest policy from a directory upwards. It follows the inodes, because the
// sums lack the directories of the running command, and all of them after a restore.
func (r *reader) policyAt(dir dfs.InodeID) Policy {
	for at := range r.ancestors(dir) {
		if p := r.sums(at).Policy; p != nil {
			return Policy{at, p}
		}
	}
	return Policy{}
}

// newDataPolicy is policyAt for a command that creates a file or a chunk.
func (t *txn) newDataPolicy(dir dfs.InodeID) Policy {
	if !t.rules.anyPolicy {
		return Policy{}
	}
	return t.policyAt(dir)
}

// applyPolicy gives a file that has just been created the replication of its policy, unless the
// request has asked for one.
func (t *txn) applyPolicy(c *namespace.Created, r *dfsv1.CreateRequest) {
	if !c.Created || !c.Inode.IsRegular() || r.GetReplicationSet() || r.GetReplication() != 0 {
		return
	}
	if n := t.newDataPolicy(c.Dir).GetReplication(); n != 0 {
		c.Inode.Replication = n
		t.SetInode(c.ID, c.Inode)
	}
}

func (o op) dispatchPolicy() error {
	if !o.t.rules.policies {
		return dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support storage policies: upgrade them")
	}
	if r := o.cmd.GetClass(); r != nil {
		return chunks.SetClass(o.t, dfs.ChunkID(r.GetChunk()), r.GetClass())
	}
	r := o.cmd.GetPolicy()
	dir := dfs.InodeID(r.GetDirectory())
	if _, err := o.t.liveDir(dir); err != nil {
		return err
	}
	s := o.t.sums(dir)
	if s.Policy = r.GetPolicy(); s.Policy == nil {
		o.t.dirty.set(schema.AppendPolicyKey(nil, dir), nil)
	} else {
		o.t.dirty.set(schema.AppendPolicyKey(nil, dir), &dfsv1.PolicyMark{})
	}
	o.t.setSums(dir, s)
	return nil
}

// PolicyOf returns the policy that applies to a file or a directory. That of a file with several
// names is the policy of its home.
func (v *View) PolicyOf(id dfs.InodeID, n *namespace.Inode) (Policy, error) {
	if !n.IsDir() {
		id = n.Home
	}
	return v.PolicyAt(id)
}

// PolicyAt returns the policy that applies to a directory.
func (v *View) PolicyAt(dir dfs.InodeID) (Policy, error) { return v.policyAt(dir), v.err }

// HasOwnPolicy reports whether a directory has a policy itself.
func (v *View) HasOwnPolicy(dir dfs.InodeID) (bool, error) { return v.sums(dir).Policy != nil, v.err }

// maxMissingParents bounds the directories of a path that PolicyForCreate expects to be created.
const maxMissingParents = 32

// PolicyForCreate predicts the policy of a file that a request is about to create. It returns none
// if the request is going to fail.
func (v *View) PolicyForCreate(r *dfsv1.CreateRequest) Policy {
	caller, parent := CallerOf(r.GetHeader().GetCaller()), namespace.Ref{Inode: dfs.InodeID(r.GetParent().GetInode()), Path: r.GetParent().GetPath()}
	for range maxMissingParents {
		if dir, _, err := namespace.Resolve(v, caller, parent); err == nil {
			return v.policyAt(dir)
		}
		if !r.GetMakeParents() {
			break
		}
		parent.Path = parent.Path[:max(0, bytes.LastIndexByte(parent.Path, '/'))]
	}
	return Policy{}
}

// Policies calls fn with the policies of the directories above after, by inode number, until it
// returns false. It skips the directories that are not top or below it, and so all removed ones.
func (v *View) Policies(top, after dfs.InodeID, fn func(Policy) bool) error {
	err := v.scanIDs(schema.KeyPolicies, uint64(after), func(id uint64, _ any) bool {
		dir := dfs.InodeID(id)
		return !v.isWithin(dir, top) || fn(Policy{dir, v.sums(dir).Policy})
	})
	return cmp.Or(err, v.err)
}
