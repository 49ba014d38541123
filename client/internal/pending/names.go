package pending

import (
	"bytes"
	"context"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the changes of names and attributes by inode. Each uses write-back if the client
// has the delegations and enough cached state, and a synchronous RPC otherwise. Callers pass
// requests without a header, and the Log takes ownership of them.

func inodeOf(r *dfsv1.Ref) dfs.InodeID { return dfs.InodeID(r.GetInode()) }

// Make creates an inode of any type under a name that must be free.
func (l *Log) Make(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest) (metacache.Attr, error) {
	if r.GetMode()&namespace.TypeMask == namespace.TypeDir {
		if ch := l.makeWriteBack(ctx, who, r, nil); ch != nil {
			return ch.attr, nil
		}
	}
	reply, err := l.makeAtMaster(ctx, who, r)
	return metacache.AttrOf(reply.GetAttr()), err
}

// Create creates and opens a regular file, or opens the existing one unless the request is
// exclusive. With write-back it returns the File, opened as by Open, and its attributes. Otherwise
// it returns the leader's reply.
func (l *Log) Create(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest, first NewUser) (*File, metacache.Attr, *dfsv1.OpenReply, error) {
	if !l.cfg.Masters.Handles.Full() {
		if ch := l.makeWriteBack(ctx, who, r, first); ch != nil {
			return ch.file, ch.attr, nil, nil
		}
	}
	if !r.GetExclusive() { // it may truncate a file with writes in flight
		file := &dfsv1.Ref{Inode: r.GetParent().GetInode(), Path: r.GetName()}
		if inode, known := l.cfg.Tree.Target(metacache.Name{Dir: inodeOf(r.GetParent()), Name: string(r.GetName())}); known {
			file = &dfsv1.Ref{Inode: uint64(inode)}
		}
		if err := l.AwaitFile(ctx, masters.Replicated, who, file); err != nil {
			return nil, metacache.Attr{}, nil, err
		}
	}
	reply, err := l.makeAtMaster(ctx, who, r)
	if err != nil {
		l.cfg.Masters.Handles.Abandon(r.GetHandle(), err)
	}
	return nil, metacache.AttrOf(reply.GetAttr()), reply, err
}

// makeWriteBack creates and opens a regular file, or, if first is nil, creates a directory with a
// delegation on it.
func (l *Log) makeWriteBack(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest, first NewUser) *change {
	parent, dir := inodeOf(r.GetParent()), first == nil
	return l.queue.change(ctx, who, []dfs.InodeID{parent}, func(e *edit) *change {
		above, numbers := e.delegations[0], l.queue.numbers
		id := numbers.take()
		if id == 0 || dir && (!l.queue.dirs || above.below == dfs.WriteBackDepth) {
			return nil
		}
		if _, err := namespace.Create(e, e.env(0, parent), namespace.CreateArgs{
			ID: id, Parent: namespace.Ref{Inode: parent}, Name: r.GetName(), Mode: r.GetMode(), Masked: r.GetMasked(), Exclusive: true,
		}); err != nil {
			return nil
		}
		l.queue.numbers = numbers
		masked := uint32(0)
		if a, _ := e.tree.Attr(parent); a.DefaultACL != "" {
			masked = r.GetMasked()
		}
		l.delegations.setHomeLocked(id, home{delegation: above})
		e.then = func(ch *change) {
			if dir {
				l.delegations.addLocked(&delegation{inode: id, number: above.number, gen: above.gen, dir: true, made: ch, below: above.below + 1})
				return
			}
			ch.file = l.openLocked(id, true, first)
			ch.file.creation, ch.file.held = ch, inodeBytes{version: ch.attr.Version}
		}
		return &change{
			handle: r.GetHandle(), closed: dir, inodes: []dfs.InodeID{id, parent},
			msg: &dfsv1.NameChange{Inode: uint64(id), Change: &dfsv1.NameChange_Create{
				Create: &dfsv1.CreateRequest{Parent: r.GetParent(), Name: r.GetName(), Mode: r.GetMode(), Masked: masked, Open: !dir, Handle: r.GetHandle()},
			}},
		}
	})
}

func (l *Log) makeAtMaster(ctx context.Context, who *dfsv1.Caller, r *dfsv1.CreateRequest) (reply *dfsv1.OpenReply, err error) {
	if err := dfs.CheckName(r.GetName()); err != nil {
		return nil, err
	}
	parent := inodeOf(r.GetParent())
	used := parent // the directory that is likely to change next
	if r.GetMode()&namespace.TypeMask == namespace.TypeDir {
		used = 0
	}
	q, e := l.delegations.askDir(used), effect{attrs: []dfs.InodeID{parent}}
	old, known := e.name(l.cfg.Tree, r.GetParent(), r.GetName())
	e.outcome = func(m metacache.Mark) ([]dfs.InodeID, []*metacache.Attr) {
		a, after := metacache.AttrOf(reply.GetAttr()), changed(e.attrs, reply.GetChanged())
		if used == 0 {
			used = a.ID
		}
		l.grantDir(q, used, reply) // before anything else can change there
		switch {
		case !reply.GetCreated(), a.IsRegular() && (!known || old != 0): // the reply may describe the target of a symbolic link
			return nil, after
		case !reply.GetLeased():
		case a.IsDir():
			l.cfg.Tree.PutEmptyDir(m, a.ID, parent, a)
		default:
			l.cfg.Tree.PutAttr(m, a.ID, a)
		}
		return []dfs.InodeID{a.ID}, after
	}
	err = l.mutate(ctx, who, e, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		h.Names, r.Header = q != nil, h
		reply, err = m.Create(ctx, r)
		return err
	})
	if err != nil {
		reply = nil
		l.grantDir(q, used, reply)
	}
	return reply, err
}

// Remove removes one name: of an empty directory, or of any other inode.
func (l *Log) Remove(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RemoveRequest) error {
	writeBack, dir := l.unlinkWriteBack, r.GetWhat() == dfsv1.RemoveRequest_DIRECTORY
	if dir {
		writeBack = l.rmdirWriteBack
	}
	done, err := l.queue.outcome(ctx, writeBack(ctx, who, r))
	if !done {
		err = l.removeAtMaster(ctx, who, r)
	}
	if dir && err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.delegations.removed, l.delegations.removedAt = &dfsv1.Removed{Parent: r.GetParent().GetInode(), Name: bytes.Clone(r.GetName())}, time.Now()
	}
	return err
}

func (l *Log) removeAtMaster(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RemoveRequest) error {
	parent := inodeOf(r.GetParent())
	e := effect{attrs: []dfs.InodeID{parent}, unlinks: true}
	target, _ := e.name(l.cfg.Tree, r.GetParent(), r.GetName())
	q := l.delegations.askDir(parent)
	if q != nil {
		r.Files, r.Removed = l.delegations.filesToAskFor(q), l.delegations.askTree(q)
	}
	var reply *dfsv1.RemoveReply
	e.outcome = func(metacache.Mark) ([]dfs.InodeID, []*metacache.Attr) {
		l.grantDir(q, parent, reply)
		return []dfs.InodeID{0}, changed(e.attrs, reply.GetChanged())
	}
	err := l.mutate(ctx, who, e, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		h.Names, r.Header = q != nil, h
		reply, err = m.Remove(ctx, r)
		return err
	})
	if err != nil {
		l.grantDir(q, parent, (*dfsv1.RemoveReply)(nil))
	} else if r.GetWhat() == dfsv1.RemoveRequest_DIRECTORY {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.delegations.endLocked(l.delegations.newestLocked(target))
	}
	return err
}

func (l *Log) unlinkWriteBack(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RemoveRequest) *change {
	parent := inodeOf(r.GetParent())
	return l.queue.change(ctx, who, []dfs.InodeID{parent}, func(e *edit) *change {
		a, ok := e.file(parent, r.GetName())
		if !ok || l.cfg.Masters.Handles.HasUnreported(a.ID) { // the leader must know all handles before the file loses a name
			return nil
		}
		awaited, usageQueries := e.othersMaySee(&a)
		if namespace.Remove(e, e.env(a.ID, parent), namespace.Ref{Inode: parent}, r.GetName(), namespace.File) != nil {
			return nil
		}
		return &change{
			awaited: awaited, usageQueries: usageQueries, inodes: []dfs.InodeID{a.ID, parent},
			msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Remove{Remove: r}},
		}
	})
}

// rmdirWriteBack needs delegations on both the parent and the directory that it removes.
func (l *Log) rmdirWriteBack(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RemoveRequest) *change {
	name := metacache.Name{Dir: inodeOf(r.GetParent()), Name: string(r.GetName())}
	dir, _ := l.cfg.Tree.Target(name)
	ch := l.queue.change(ctx, who, []dfs.InodeID{name.Dir, dir}, func(e *edit) *change {
		if now, _ := e.tree.Target(name); now != dir || !l.queue.oldDirs && !e.isPrivate(dir) || !e.tree.Empty(dir) {
			return nil
		}
		if e.empty = dir; namespace.Remove(e, e.env(dir, name.Dir), namespace.Ref{Inode: name.Dir}, r.GetName(), namespace.Directory) != nil {
			return nil
		}
		e.delegations[1].state = ending // atomically, so that nothing is created in the removed directory
		e.then = func(*change) { delete(l.delegations.homes, dir) }
		return &change{inodes: []dfs.InodeID{dir, name.Dir}, msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Remove{Remove: r}}}
	})
	if ch != nil {
		l.cfg.Tree.Drop(dir)
	}
	return ch
}

// outcome waits for the commit of a change to a file that other sessions may have open, because
// they can see its link count and ctime. done is false if ch is nil, or if the leader refused it
// because the delegation had ended. The caller then takes the synchronous path.
func (q *changeQueue) outcome(ctx context.Context, ch *change) (done bool, err error) {
	if ch == nil || !ch.awaited {
		return ch != nil, nil
	}
	waited := q.awaitCommit(ctx, ch.seq, true) == nil
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case !waited && ch.lost == nil:
		ch.awaited = false
		return true, nil // the change stands, although the caller cannot wait for the commit
	case waited && ch.lost != nil && masters.Refused(ch.lost): // its request has left the queue, and can be reused
		return false, nil
	}
	return true, ch.lost
}

// Rename moves a name, or exchanges two, as renameat2(2) does.
func (l *Log) Rename(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RenameRequest) error {
	dirs := []dfs.InodeID{inodeOf(r.GetOldParent())}
	if to := inodeOf(r.GetNewParent()); to != dirs[0] {
		dirs = append(dirs, to)
		if err := l.writes.awaitCloses(ctx); err != nil { // other sessions can find the file in its new directory
			return err
		}
	}
	ch := l.renameWriteBack(ctx, who, r, dirs)
	if ch != nil && len(dirs) > 1 {
		// The leader refuses the change if it brings the file under a quota, so it must not be
		// reported as done before its commit.
		if err := l.queue.awaitCommit(ctx, ch.seq, true); err != nil {
			return err
		}
	}
	if done, err := l.queue.outcome(ctx, ch); done {
		return err
	}
	if err := l.writes.awaitCloses(ctx); err != nil { // a closed file must be whole before it replaces another
		return err
	}
	e := effect{attrs: dirs, unlinks: !r.GetExchange()}
	moved, _ := e.name(l.cfg.Tree, r.GetOldParent(), r.GetOldName())
	other, known := e.name(l.cfg.Tree, r.GetNewParent(), r.GetNewName())
	if other != 0 || !known {
		if err := l.TakeLoss(moved); err != nil {
			return err
		}
	}
	if e.names[0] == e.names[1] || moved != 0 && moved == other { // both names of one inode stay
		e.attrs, e.names = nil, nil // the request covers nothing, so the leader recalls what changes
	}
	var reply *dfsv1.AttrReply
	e.outcome = func(metacache.Mark) (targets []dfs.InodeID, _ []*metacache.Attr) {
		switch {
		case moved == 0 || !known:
		case r.GetExchange():
			targets = []dfs.InodeID{other, moved}
		default:
			targets = []dfs.InodeID{0, moved}
		}
		return targets, changed(e.attrs, reply.GetChanged())
	}
	return l.mutate(ctx, who, e, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		r.Header = h
		reply, err = m.Rename(ctx, r)
		return err
	})
}

// renameWriteBack renames a file to a name that is free.
func (l *Log) renameWriteBack(ctx context.Context, who *dfsv1.Caller, r *dfsv1.RenameRequest, dirs []dfs.InodeID) *change {
	from, to := namespace.Ref{Inode: dirs[0]}, namespace.Ref{Inode: dirs[len(dirs)-1]}
	return l.queue.change(ctx, who, dirs, func(e *edit) *change {
		a, ok := e.file(from.Inode, r.GetOldName())
		if _, taken, err := e.Dentry(to.Inode, r.GetNewName()); !ok || taken || err != nil || r.GetExchange() {
			return nil
		}
		awaited, usageQueries := e.othersMaySee(&a)
		if _, _, err := namespace.Rename(e, e.env(a.ID, dirs...), namespace.RenameArgs{
			OldParent: from, OldName: r.GetOldName(), NewParent: to, NewName: r.GetNewName(), NoReplace: true,
		}); err != nil {
			return nil
		}
		if len(dirs) > 1 {
			// Another client may remove the source tree without ever looking at the directory to
			// which the file has moved. The caller must therefore wait for the commit.
			awaited = true
			delete(l.delegations.homes, a.ID)
		}
		return &change{
			awaited: awaited, usageQueries: usageQueries, inodes: append([]dfs.InodeID{a.ID}, dirs...),
			msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Rename{Rename: r}},
		}
	})
}

// Link gives an inode another name. It uses write-back if the inode is private and the new name is
// in the directory in which it was created.
func (l *Log) Link(ctx context.Context, who *dfsv1.Caller, r *dfsv1.LinkRequest) (metacache.Attr, error) {
	inode, parent := inodeOf(r.GetTarget()), inodeOf(r.GetParent())
	if err := l.Await(ctx, masters.Replicated, inode); err != nil {
		return metacache.Attr{}, err
	}
	both := []dfs.InodeID{inode, parent}
	if ch := l.queue.change(ctx, who, both[1:], func(e *edit) *change {
		if !e.isPrivate(inode) {
			return nil
		}
		if _, _, err := namespace.Link(e, e.env(inode, parent), namespace.Ref{Inode: inode}, namespace.Ref{Inode: parent}, r.GetName()); err != nil {
			return nil
		}
		return &change{inodes: both, msg: &dfsv1.NameChange{Home: uint64(parent), Change: &dfsv1.NameChange_Link{Link: r}}}
	}); ch != nil {
		return ch.attr, nil
	}
	var reply *dfsv1.AttrReply
	err := l.mutate(ctx, who, effect{
		attrs: both, names: []metacache.Name{{Dir: parent, Name: string(r.GetName())}},
		outcome: func(metacache.Mark) ([]dfs.InodeID, []*metacache.Attr) {
			return both[:1], changed(both, reply.GetChanged())
		},
	}, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
		r.Header = h
		reply, err = m.Link(ctx, r)
		return err
	})
	return metacache.AttrOf(reply.GetAttr()), err
}

// SetAttr changes mode, owner and times. It uses write-back if the inode is private.
func (l *Log) SetAttr(ctx context.Context, who *dfsv1.Caller, r *dfsv1.SetAttrRequest) (metacache.Attr, error) {
	inode := inodeOf(r.GetRef())
	if err := l.Await(ctx, masters.Replicated, inode); err != nil {
		return metacache.Attr{}, err
	}
	if a, ok, err := l.SetAttrWriteBack(ctx, who, r); ok || err != nil {
		return a, err
	}
	return l.ByInode(ctx, who, inode, false, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (Reply, error) {
		r.Header = h
		return m.SetAttr(ctx, r)
	})
}

// SetAttrWriteBack is the write-back path of SetAttr, and does not wait for writes in flight. It
// returns false if the caller must ask the leader.
func (l *Log) SetAttrWriteBack(ctx context.Context, who *dfsv1.Caller, r *dfsv1.SetAttrRequest) (metacache.Attr, bool, error) {
	inode := inodeOf(r.GetRef())
	if r.AtimeNs != nil || r.GetAtimeNow() {
		if err := l.cfg.Masters.Accesses.Drop(ctx, inode); err != nil {
			return metacache.Attr{}, false, err
		}
	}
	if ch := l.queue.changePrivate(ctx, who, inode, func(e *edit) *change { return e.setAttr(r) }); ch != nil {
		if r.MtimeNs != nil || r.GetMtimeNow() {
			l.mu.Lock()
			if f := l.writes.files[inode]; f != nil {
				f.timeSet.Store(true)
			}
			l.mu.Unlock()
		}
		return ch.attr, true, nil
	}
	return metacache.Attr{}, false, nil
}

func (e *edit) setAttr(r *dfsv1.SetAttrRequest) *change {
	inode := inodeOf(r.GetRef())
	c := namespace.AttrChange{Mode: r.Mode, UID: r.Uid, GID: r.Gid, Atime: r.AtimeNs, Mtime: r.MtimeNs, AtimeNow: r.GetAtimeNow(), MtimeNow: r.GetMtimeNow()}
	if c == (namespace.AttrChange{}) || r.Flags != nil || r.GetMode()&privileged != 0 {
		return nil
	}
	if a, _ := e.tree.Attr(inode); a.Xattrs > 0 && (c.Mtime != nil || c.MtimeNow) {
		return nil // the leader may rewrite an S3 record, and a batch of those could exceed its limit
	}
	if _, _, err := namespace.SetAttr(e, e.env(inode), namespace.Ref{Inode: inode}, c); err != nil {
		return nil
	}
	return &change{msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_SetAttr{SetAttr: r}}}
}

// KeepLength truncates a private inline file to its current length, which changes only its times.
// Go's build cache does this after writing each entry. KeepLength returns false if the caller must
// ask the leader.
func (l *Log) KeepLength(ctx context.Context, who *dfsv1.Caller, inode dfs.InodeID, length int64) (metacache.Attr, bool) {
	ch := l.queue.changePrivate(ctx, who, inode, func(e *edit) *change {
		if a, ok := e.tree.Attr(inode); !ok || !a.InInode() || a.Length != length {
			return nil
		}
		return e.setAttr(&dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Inode: uint64(inode)}, MtimeNow: true})
	})
	if ch == nil {
		return metacache.Attr{}, false
	}
	return ch.attr, true
}
