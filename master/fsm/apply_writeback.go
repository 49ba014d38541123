package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies directory operations that a session has made with write-back
// (docs/design/delegations.md). A directory's inode records which session holds its delegation.
// Commands of other sessions that read the directory are refused (reader.recordHeld) until the
// delegation is removed from the inode.

// MaxNameChanges bounds a ChangeNamesRequest. Each change may rewrite an inode with its inline
// data.
const MaxNameChanges = 256

// keptSpans is how many reserved ranges of inode numbers a session may use. It requests a new range
// while it still uses the previous one.
const keptSpans = 2

// Reserves reports whether a session may give an inode number to a new file, or has recently done
// so.
func Reserves(s *dfsv1.SessionRecord, id dfs.InodeID) bool {
	return slices.ContainsFunc(s.GetReserved(), func(first uint64) bool { return uint64(id)-first < dfs.InodeSpan })
}

// delegateDir grants the command's session a delegation on a directory, if the request asks for
// one.
func (o op) delegateDir(id dfs.InodeID, res *dfsv1.Result) error {
	h := o.cmd.GetHeader()
	if !h.GetNames() {
		return nil
	}
	n, ok, err := o.t.Inode(id)
	if err != nil || !ok || !n.IsDir() || n.Nlink == 0 {
		return err
	}
	if env := o.env; env.MaxDepth > 0 { // a write-back create is acknowledged before the master can refuse it
		if o.t.rules.writeBackDirs {
			env.MaxDepth -= dfs.WriteBackDepth
		}
		if err := namespace.CheckPlace(o.t, env, id, &n); err != nil {
			return o.t.err
		}
	}
	if o.t.rules.sums && o.t.nearQuota(id, n.Parent) {
		return o.t.err
	}
	if o.t.hasSnapshots() && len(o.t.dirSnapshots(id).GetSnapshots()) > 0 { // the client would acknowledge an rmdir
		return o.t.err
	}
	if o.t.hasMirrors() && (o.t.mirror(id).MirrorRecord != nil || o.t.mirrorAbove(id).active()) {
		return o.t.err
	}
	n.DelegatedTo, n.DelegationIndex = dfs.SessionID(h.GetSession()), o.env.Index
	o.t.SetInode(id, n)
	res.Names = uint64(o.env.Index)
	return nil
}

// MaxGrants bounds Command.grants.
const MaxGrants = 128

// delegateExtraDirs grants the directory delegations that the leader added to the command. A
// delegation that the session already holds keeps its number, because changes under that number may
// be in flight.
func (o op) delegateExtraDirs(res *dfsv1.Result) error {
	if n := len(o.cmd.GetGrants()); n > MaxGrants {
		return dfserr.Errorf(dfserr.ErrTooBig, "rights on %d directories, the limit is %d", n, MaxGrants)
	}
	for _, id := range o.cmd.GetGrants() {
		var one dfsv1.Result
		n, _, err := o.t.Inode(dfs.InodeID(id))
		if err == nil && n.DelegatedTo != o.env.Session {
			err = o.delegateDir(dfs.InodeID(id), &one)
		}
		if err != nil {
			return err
		}
		if one.GetNames() != 0 {
			res.Granted = append(res.Granted, id)
		}
	}
	return nil
}

// endDirDelegations removes delegations from directories. It changes nothing that clients can see.
func (o op) endDirDelegations(r *dfsv1.EndNamesCommand) (*dfsv1.Result, error) {
	if len(r.GetRights()) > maxItems {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "end %d rights, the limit is %d", len(r.GetRights()), maxItems)
	}
	for _, b := range r.GetRights() {
		id := dfs.InodeID(b.GetInode())
		n, ok, err := o.t.Inode(id)
		if err != nil {
			return nil, err
		}
		if ok && n.IsDir() && uint64(n.DelegationIndex) == b.GetNumber() {
			n.DelegatedTo, n.DelegationIndex = 0, 0
			o.t.SetInode(id, n)
		}
	}
	return &dfsv1.Result{}, nil
}

// changeNames applies write-back changes in order. A change that fails has no effect, and is
// reported in the result.
func (o op) changeNames(r *dfsv1.ChangeNamesRequest) (*dfsv1.Result, error) {
	if len(r.GetChanges()) > MaxNameChanges {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "%d changes of names, the limit is %d", len(r.GetChanges()), MaxNameChanges)
	}
	s, err := o.t.Session(o.env.Session)
	if err != nil {
		return nil, err
	}
	res, applied := &dfsv1.Result{}, s.GetTold()
	for i, c := range r.GetChanges() {
		if n := c.GetNumber(); n != 0 {
			if n <= applied { // already applied, from an intent or from the client's request (docs/design/delegations.md)
				if err := o.reportOpenTail(c.GetCommit(), res); err != nil {
					return nil, err
				}
				continue
			}
			applied = n
		}
		before := o.t.dirty.sets
		err := o.changeName(r, c, res)
		if o.t.err != nil {
			return nil, o.t.err
		}
		if err == nil {
			continue
		}
		if dfserr.Sentinel(err) == nil || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrFormat) {
			return nil, err // the state itself is damaged
		}
		if o.t.dirty.sets != before {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "change %d of names was made in part: %v", i, err)
		}
		res.Refused = append(res.Refused, &dfsv1.RefusedChange{At: uint32(i), ErrorReason: dfserr.Reason(err), ErrorText: err.Error()})
	}
	if applied > s.GetTold() {
		o.t.setSession(o.env.Session, func(s *dfsv1.SessionRecord) { s.Told = applied })
	}
	if r.GetReserve() {
		first, err := namespace.Reserve(o.t, dfs.InodeSpan)
		if err != nil {
			return nil, err
		}
		o.t.setSession(o.env.Session, func(s *dfsv1.SessionRecord) {
			s.Reserved = append(s.Reserved, uint64(first))
			s.Reserved = s.Reserved[max(0, len(s.Reserved)-keptSpans):]
		})
		res.Reserved = uint64(first)
	}
	return res, nil
}

// changeName applies one change, with the caller and the time at which the client made it.
func (o op) changeName(r *dfsv1.ChangeNamesRequest, change *dfsv1.NameChange, res *dfsv1.Result) error {
	o.env.Caller, o.env.Now = CallerOf(change.GetCaller()), change.GetTimeNs()
	o.env.Deep = true              // the directory may have moved deeper since the client's call returned
	o.env.Guards.Hardlinks = false // the mount's kernel has checked this, or was configured not to
	home := &dfsv1.Ref{Inode: change.GetHome()}
	target := cmp.Or(change.GetLink().GetTarget().GetInode(), change.GetSetAttr().GetRef().GetInode(), change.GetCommit().GetInode())
	err := o.t.mayChange(dfs.InodeID(target))
	if change.GetCommit().GetRename() != nil && o.t.hasMirrors() { // nothing would check its directories
		err = dfserr.Errorf(dfserr.ErrInvalid, "a write-back change cannot both record a length and rename")
	}
	if err != nil {
		return err
	}
	switch c := change.GetChange().(type) {
	case *dfsv1.NameChange_Create:
		err = o.createWriteBack(r, change, c.Create, res)
	case *dfsv1.NameChange_Remove:
		q, what := c.Remove, namespace.File
		err = o.checkDelegated(r, q.GetParent())
		if err == nil && o.t.rules.writeBackDirs && q.GetWhat() == dfsv1.RemoveRequest_DIRECTORY {
			what = namespace.Directory
			err = o.checkRemovedDirDelegated(r, q)
		}
		if err == nil {
			err = namespace.Remove(o.t, o.env, RefOf(q.GetParent()), q.GetName(), what)
		}
	case *dfsv1.NameChange_Rename:
		q := c.Rename
		if err = o.checkDelegated(r, q.GetOldParent(), q.GetNewParent()); err == nil {
			err = cmp.Or(o.checkFile(q.GetOldParent(), q.GetOldName()), o.checkStaysOutOfQuotas(q))
		}
		if err == nil {
			_, _, err = namespace.Rename(o.t, o.env, namespace.RenameArgs{
				OldParent: RefOf(q.GetOldParent()), OldName: q.GetOldName(), NewParent: RefOf(q.GetNewParent()), NewName: q.GetNewName(), NoReplace: true,
			})
		}
	case *dfsv1.NameChange_Link:
		q := c.Link
		if err = o.checkDelegated(r, q.GetParent(), home); err == nil {
			_, _, err = namespace.Link(o.t, o.env, RefOf(q.GetTarget()), RefOf(q.GetParent()), q.GetName())
		}
	case *dfsv1.NameChange_Write:
		if err = o.checkDelegated(r, home); err == nil {
			_, err = o.writeInline(c.Write)
		}
	case *dfsv1.NameChange_SetAttr:
		if err = o.checkDelegated(r, home); err == nil {
			_, err = o.setAttr(c.SetAttr)
		}
	case *dfsv1.NameChange_Commit:
		var done *dfsv1.Result
		if err = o.checkDelegated(r, home); err == nil {
			done, err = o.commitLength(c.Commit)
		}
		if done.GetAttr().GetTailOpen() {
			res.Tails = append(res.Tails, c.Commit.GetInode())
		}
	default:
		err = dfserr.Errorf(dfserr.ErrInvalid, "a change of names without a change")
	}
	return err
}

// reportOpenTail adds the file of a length commit to the result if its tail is still open.
func (o op) reportOpenTail(c *dfsv1.CommitLengthRequest, res *dfsv1.Result) error {
	if c == nil {
		return nil
	}
	n, ok, err := o.t.Inode(dfs.InodeID(c.GetInode()))
	if ok && n.TailOpen {
		res.Tails = append(res.Tails, c.GetInode())
	}
	return err
}

// checkRemovedDirDelegated returns ErrBehindLost unless the session holds the delegation on the
// directory that it removes. Without it, other sessions may have been told that the directory
// exists.
func (o op) checkRemovedDirDelegated(r *dfsv1.ChangeNamesRequest, q *dfsv1.RemoveRequest) error {
	if !o.t.rules.rmdirNeedsBoth {
		return nil
	}
	d, ok, err := o.t.Dentry(dfs.InodeID(q.GetParent().GetInode()), q.GetName())
	if err != nil || !ok || d.Type != namespace.TypeDir {
		return err
	}
	return o.checkDelegated(r, &dfsv1.Ref{Inode: uint64(d.Inode)})
}

// checkStaysOutOfQuotas refuses a rename that brings a file under a limit on space. No quota checks
// write-back changes, and the file may have any size. The client waits for the outcome of a rename
// between directories, and after a refusal repeats it as a request of its own.
func (o op) checkStaysOutOfQuotas(q *dfsv1.RenameRequest) error {
	from, to := dfs.InodeID(q.GetOldParent().GetInode()), dfs.InodeID(q.GetNewParent().GetInode())
	if o.t.rules.arrivals && len(o.t.quotasEntered(from, to)) > 0 {
		return dfserr.Errorf(dfserr.ErrSpaceQuota, "a write-back change cannot move %q under a quota", q.GetOldName())
	}
	return nil
}

// checkFile returns ErrIsDir if the name refers to a directory.
func (o op) checkFile(dir *dfsv1.Ref, name []byte) error {
	d, ok, err := o.t.Dentry(dfs.InodeID(dir.GetInode()), name)
	if err == nil && ok && d.Type == namespace.TypeDir {
		err = dfserr.Errorf(dfserr.ErrIsDir, "%q", name)
	}
	return err
}

// createWriteBack creates a directory or a regular file with an inode number that the session has
// reserved. A file gets its first chunk if the change has a placement. A new directory is delegated
// to the session under the number of its parent's delegation, which the session knows before the
// command is applied.
func (o op) createWriteBack(r *dfsv1.ChangeNamesRequest, change *dfsv1.NameChange, q *dfsv1.CreateRequest, res *dfsv1.Result) error {
	id := dfs.InodeID(change.GetInode())
	if err := o.checkDelegated(r, q.GetParent()); err != nil {
		return err
	}
	s, err := o.t.Session(o.env.Session)
	if err != nil {
		return err
	}
	if !Reserves(s, id) {
		return dfserr.Errorf(dfserr.ErrInvalid, "create %q: inode number %d is not reserved", q.GetName(), id)
	}
	if _, ok, err := o.t.Inode(id); err != nil {
		return err
	} else if ok {
		return dfserr.Errorf(dfserr.ErrExist, "create %q: inode %d", q.GetName(), id)
	}
	args := namespace.CreateArgs{
		ID: id, Parent: RefOf(q.GetParent()), Name: q.GetName(), Mode: namespace.TypeRegular | q.GetMode()&namespace.PermMask,
		Masked: q.GetMasked(), Exclusive: true, Awaits: o.t.rules.awaits,
	}
	dir := o.t.rules.writeBackDirs && q.GetMode()&namespace.TypeMask == namespace.TypeDir
	if dir {
		args.Mode, args.Awaits = q.GetMode()&(namespace.TypeMask|namespace.PermMask), false
	}
	c, err := namespace.Create(o.t, o.env, args)
	if err != nil {
		return err
	}
	o.t.applyPolicy(&c, nil) // a write-back create cannot ask for a replication
	n := c.Inode
	if dir {
		parent, _, err := o.t.Inode(n.Parent)
		n.DelegatedTo, n.DelegationIndex = o.env.Session, parent.DelegationIndex
		o.t.SetInode(id, n)
		return err
	}
	if o.t.rules.sums { // a later change of this command may remove its name
		n.Home = dfs.InodeID(q.GetParent().GetInode())
		o.t.SetInode(id, n)
	}
	if len(change.GetPlacement()) == 0 {
		return nil
	}
	f := fileOf(id, &n)
	f.Class = o.t.newDataPolicy(c.Dir).GetClass()
	added, err := chunks.Add(o.t, o.chunkEnv(), &f, 0, schema.ServerIDs(change.GetPlacement()), 0)
	if err != nil {
		return err
	}
	o.t.newChunks = append(o.t.newChunks, added.Chunk)
	res.Chunks = append(res.Chunks, ConfigOf(added.Chunk, &added.Record))
	if change.GetBehind() {
		n.DelegatedTo, n.DelegationIndex = o.env.Session, o.env.Index
	}
	_, err = o.putFile(id, n, f)
	return err
}

// checkDelegated returns ErrBehindLost unless the session holds the delegations on the directories,
// under the numbers that the request lists.
func (o op) checkDelegated(r *dfsv1.ChangeNamesRequest, dirs ...*dfsv1.Ref) error {
	for _, d := range dirs {
		n, ok, err := o.t.Inode(dfs.InodeID(d.GetInode()))
		if err == nil {
			err = o.t.mayChange(dfs.InodeID(d.GetInode()))
		}
		if err != nil {
			return err
		}
		if !ok || n.DelegatedTo != o.env.Session || !slices.ContainsFunc(r.GetRights(), func(b *dfsv1.BehindRight) bool {
			return b.GetInode() == d.GetInode() && b.GetNumber() == uint64(n.DelegationIndex)
		}) {
			if o.t.rules.keepTexts { // the reply cache stores this text, so it is part of the state
				const text = "directory %d: changes that had returned were lost with the right to make them behind"
				return dfserr.FromReason(dfserr.Reason(dfserr.ErrBehindLost), fmt.Sprintf(text, d.GetInode()))
			}
			return dfserr.Errorf(dfserr.ErrBehindLost, "directory %d", d.GetInode())
		}
	}
	return nil
}
