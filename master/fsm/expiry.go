package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file stores the directories' expiry rules, and guards the batches with which package expiry
// applies them (docs/design/deletion.md#expiry).

// formerOwner replaces the owner in a rule whose directory has been given away. It is the -1 of
// chown(2), which no user has.
const formerOwner = math.MaxUint32

func (r *reader) expiryRule(dir dfs.InodeID) *dfsv1.ExpiryRecord {
	return schema.Record[*dfsv1.ExpiryRecord](r.load, schema.AppendExpiryKey(nil, dir))
}

// ExpiryRule returns a directory's own rule, or nil. The result is shared.
func (v *View) ExpiryRule(dir dfs.InodeID) (*dfsv1.ExpiryRecord, error) {
	return v.expiryRule(dir), v.err
}

// ExpiryRules calls fn with the rules of the directories above after, by inode number, until it
// returns false. It skips removed directories.
func (v *View) ExpiryRules(after dfs.InodeID, fn func(dfs.InodeID, *dfsv1.ExpiryRecord) bool) error {
	err := v.scanIDs(schema.KeyExpiry, uint64(after), func(id uint64, rule any) bool {
		return !v.isWithin(dfs.InodeID(id), dfs.RootInode) || fn(dfs.InodeID(id), rule.(*dfsv1.ExpiryRecord))
	})
	return cmp.Or(err, v.err)
}

// DirsByPrefix reads the names of up to limit directories above after, by inode number, and returns
// those that begin with a prefix. next is the last directory that it has read, or 0 at the end.
func (v *View) DirsByPrefix(prefix string, after dfs.InodeID, limit int) (names map[dfs.InodeID]string, next dfs.InodeID, _ error) {
	names = map[dfs.InodeID]string{}
	err := v.scanIDs([]byte{schema.KindDirName, '/'}, uint64(after), func(id uint64, value any) bool {
		if name := string(value.(*dfsv1.DirectoryName).GetName()); strings.HasPrefix(name, prefix) {
			names[dfs.InodeID(id)] = name
		}
		if limit--; limit == 0 {
			next = dfs.InodeID(id)
		}
		return next == 0
	})
	return names, next, err
}

// ExpiryScope returns the nearest directory with a rule from dir upwards, or 0, and the time of the
// latest move of dir or an ancestor. It fails unless the caller could reach dir from the root.
func (r *reader) ExpiryScope(c permission.Caller, dir dfs.InodeID) (ruled dfs.InodeID, movedNs int64, _ error) {
	if _, _, err := namespace.ResolveToUse(r, c, namespace.Ref{Inode: dir}); err != nil {
		return 0, 0, err
	}
	for {
		n, err := namespace.Get(r, dir)
		switch {
		case err != nil:
			return 0, 0, err
		case n.Nlink == 0 || !n.IsDir():
			return 0, 0, dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", dir)
		case namespace.Check(c, dir, &n, permission.Exec) != nil:
			return 0, 0, dfserr.Errorf(dfserr.ErrPermission, "user %d may not search the directory or one above it", c.UID)
		case ruled == 0 && r.expiryRule(dir) != nil:
			ruled = dir
		}
		if movedNs = max(movedNs, n.MovedAt); dir == dfs.RootInode {
			return ruled, movedNs, r.err
		}
		dir = n.Parent
	}
}

// ExpiryPaused explains why a directory's rule must not delete files at a time, or returns "".
func (r *reader) ExpiryPaused(dir dfs.InodeID, rule *dfsv1.ExpiryRecord, nowNs int64) (why string, _ error) {
	n, err := namespace.Get(r, dir)
	if err != nil {
		return "", err
	}
	if owner := rule.GetOwner(); owner == formerOwner || owner != n.UID {
		return "the directory's owner has changed", nil
	}
	if id := rule.GetCaller().GetKey(); id != "" { // the gateway's own login does not matter
		k, err := r.Key(id)
		if err == nil {
			why, err = r.KeyEnded(k, nowNs)
		}
		if err != nil || why != "" {
			return "its key " + id + " is not valid: " + why, err
		}
	} else if role, name, ok := strings.Cut(rule.GetMember(), "/"); ok {
		if member, err := r.Member(role, name); err != nil || rule.GetAdmission() < MinAdmission(member) {
			return "it was set on " + role + " " + name + ", which was expelled or has logged in again", err
		}
	}
	switch r.pauseOf(rule) {
	case dfsv1.ExpiryPause_EXPIRY_PAUSE_NONE:
		return "", nil
	case dfsv1.ExpiryPause_EXPIRY_PAUSE_RESTORE:
		return "the metadata was restored from a backup", nil
	case dfsv1.ExpiryPause_EXPIRY_PAUSE_MIRROR:
		return "the directory was part of a mirror's copy", nil
	default:
		return "the leader's clock has jumped, or differed from the other machines' clocks", nil
	}
}

// changeExpiry sets, removes, pauses or resumes a directory's rule.
func (o op) changeExpiry(r *dfsv1.ExpiryCommand) error {
	who := o.env.Caller
	dir, n, err := namespace.ResolveToUse(o.t, who, RefOf(r.GetRef()))
	if err == nil {
		_, err = o.t.liveDir(dir)
	}
	if err != nil {
		return err
	}
	if !who.IsRoot() && who.UID != n.UID {
		return dfserr.Errorf(dfserr.ErrNotPermitted, "only the directory's owner or root can change its expiry rule")
	}
	rule, old := proto.CloneOf(r.GetRule()), o.t.expiryRule(dir)
	switch {
	case rule == nil && old == nil:
		return dfserr.Errorf(dfserr.ErrNotExist, "the directory has no expiry rule")
	case rule == nil:
		rule = proto.CloneOf(old)
		rule.Pause = r.GetPause()
	case dropsClauses(old.GetClauses(), rule.GetClauses()): // another user, or the end of a pause, could delete more
		clauses := rule.GetClauses()
		rule = proto.CloneOf(old)
		rule.Clauses, rule.Pause = clauses, o.t.pauseOf(old)
	case len(rule.GetClauses()) > 0:
		c := o.cmd.GetHeader().GetCaller()
		rule.Caller = &dfsv1.Caller{Uid: who.UID, Gid: who.GID, Groups: who.Groups, Within: c.GetWithin(), Key: c.GetKey()}
		rule.Owner, rule.SetNs = n.UID, o.env.Now
	case old == nil:
		return nil
	default:
		return o.removeExpiry(dir, n)
	}
	rule.Index = uint64(o.env.Index)
	o.t.dirty.set(schema.AppendExpiryKey(nil, dir), rule)
	return nil
}

// dropsClauses reports whether next consists of some, but not all, of the clauses in old.
func dropsClauses(old, next []*dfsv1.ExpiryClause) bool {
	isNew := func(c *dfsv1.ExpiryClause) bool {
		return !slices.ContainsFunc(old, func(was *dfsv1.ExpiryClause) bool { return proto.Equal(was, c) })
	}
	return len(next) > 0 && len(next) < len(old) && !slices.ContainsFunc(next, isNew)
}

// pauseExpiryAfterChown makes the pause of a directory's rule last even if the old owner gets the
// directory back. The files that have grown old meanwhile would otherwise go at once.
func (o op) pauseExpiryAfterChown(dir dfs.InodeID, owner uint32) {
	if rule := o.t.expiryRule(dir); rule != nil && rule.GetOwner() != owner {
		rule = proto.CloneOf(rule)
		rule.Owner, rule.Index = formerOwner, uint64(o.env.Index)
		o.t.dirty.set(schema.AppendExpiryKey(nil, dir), rule)
	}
}

// removeExpiry removes a rule. If the tree thereby comes under the rule of an ancestor, that counts
// as a move, because the ancestor's rule would otherwise delete the old files at once.
func (o op) removeExpiry(dir dfs.InodeID, n namespace.Inode) error {
	o.t.dirty.set(schema.AppendExpiryKey(nil, dir), nil)
	outer, _, err := o.t.ExpiryScope(permission.Root(), dir)
	if err == nil && outer != 0 && !o.t.mirrorAbove(dir).IsCopy() { // a promotion counts as a move anyway
		n.MovedAt, n.Ctime, n.Version = o.env.Now, o.env.Now, o.env.Index
		o.t.SetInode(dir, n)
	}
	return err
}

// checkExpiry returns an error unless the rule and the directories are as the leader saw them. The
// batch's own conditions cover the files.
func (o op) checkExpiry(g *dfsv1.ExpiryGuard) error {
	dir := dfs.InodeID(g.GetDirectory())
	rule := o.t.expiryRule(dir)
	if rule == nil || rule.GetIndex() != g.GetIndex() {
		return dfserr.Errorf(dfserr.ErrConflict, "the expiry rule has changed")
	}
	ruled, movedNs, err := o.t.ExpiryScope(CallerOf(rule.GetCaller()), dfs.InodeID(g.GetParent()))
	if err != nil {
		return err
	}
	if ruled != dir || movedNs != g.GetMovedNs() {
		return dfserr.Errorf(dfserr.ErrConflict, "a directory above the files has moved, or has got a rule")
	}
	why, err := o.t.ExpiryPaused(dir, rule, o.env.Now)
	if err == nil && why != "" {
		err = dfserr.Errorf(dfserr.ErrConflict, "the expiry rule is paused: %s", why)
	}
	return err
}

// expireBatch runs the changes of an expiry batch. A file with several names keeps its ctime,
// because each of the other names would otherwise stay for another full age. Its version changes
// as usual, and caches and conditions go by that.
func (o op) expireBatch(r *dfsv1.BatchRequest) error {
	if err := o.checkExpiry(o.cmd.GetExpires()); err != nil {
		return err
	}
	ctimes := make([]int64, len(r.GetConditions())) // 0 for a file with one name
	for i, c := range r.GetConditions() {
		n, err := namespace.Get(o.t, dfs.InodeID(c.GetInode()))
		if err != nil {
			return err
		}
		if n.Nlink > 1 {
			ctimes[i] = n.Ctime
		}
	}
	if err := o.batchChanges(r); err != nil {
		return err
	}
	for i, c := range r.GetConditions() {
		id := dfs.InodeID(c.GetInode())
		n, err := namespace.Get(o.t, id)
		if err != nil {
			return err
		}
		if ctimes[i] != 0 && n.Nlink > 0 {
			n.Ctime = ctimes[i]
			o.t.SetInode(id, n)
		}
	}
	return nil
}
