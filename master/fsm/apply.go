package fsm

import (
	"cmp"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Encode returns the bytes to propose for a command. It drops fields of a newer client's request
// that this version does not know, because it does not implement them, and those in leaderOnly.
// The command itself keeps them, because its handler may run again.
func Encode(cmd *dfsv1.Command) ([]byte, error) {
	b, err := proto.Marshal(cmd)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "encode command: %v", err)
	}
	if _, number := proposalShape.unknown(b); number != 0 {
		b = proposalShape.withoutUnknown(b)
	}
	if len(b) > dfs.MaxEntrySize {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "command of %d bytes, the limit is %d", len(b), dfs.MaxEntrySize)
	}
	return b, nil
}

// applyEntry applies one entry. An error stops the replica.
func (f *FSM) applyEntry(index dfs.Index, term uint64, data []byte) (*dfsv1.Result, error) {
	cmd := &dfsv1.Command{}
	if err := proto.Unmarshal(data, cmd); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrFormat, "cannot decode entry %d: %v", index, err)
	}
	if cmd.GetOp() == nil || len(cmd.ProtoReflect().GetUnknown()) > 0 {
		return nil, dfserr.Errorf(dfserr.ErrFormat,
			"entry %d of the log holds a command that this version of dfs does not support: use a newer dfs", index)
	}
	if cmd.GetReclaim() != nil {
		defer f.orphans.time(&f.orphans.took)()
	} else if cmd.GetPurge() != nil {
		defer f.orphans.time(&f.orphans.purgeTook)()
	}
	t := f.begin(index)
	var err error
	if t.rules, err = f.rulesNow(t); err != nil {
		return nil, err
	}
	if t.rules.strict {
		if name, number := commandShape.unknown(data); number != 0 {
			return nil, dfserr.Errorf(dfserr.ErrFormat,
				"entry %d of the log has field %d in a %s, which this version of dfs does not support: use a newer dfs",
				index, number, name.Name())
		}
	}
	if stamp := cmd.GetTerm(); t.rules.terms && stamp != 0 && stamp != term {
		ended := dfserr.Errorf(dfserr.ErrNotLeader, "the command was proposed in term %d, which has ended", stamp)
		return t.refusal(ended), t.commit(&f.orphans) // only the applied index advances
	}
	res, err := t.execute(cmd)
	var observed []ChunkChange
	if f.cfg.Observer != nil {
		observed = t.chunkChanges()
	}
	if t.err != nil {
		return nil, t.err
	}
	for _, over := range cmd.GetTruncationsOver() {
		t.dirty.set(schema.AppendTruncationKey(nil, dfs.Index(over)), nil)
	}
	if err == nil && t.rules.clock {
		err = t.recordClock(cmd)
	}
	if err == nil {
		err = t.stage()
	}
	if errors.Is(err, dfserr.ErrTooBig) {
		// Commands are bounded to prevent this. If one gets through anyway, it is refused and the
		// replica keeps running.
		t.discard()
		t.store.Reset()
		if cmd.GetBatch() != nil {
			err = dfserr.Errorf(err, "the batch rewrites too many small files or attributes, counting the copies for snapshots: split it")
		}
		res, observed = t.refusal(err), nil
		if err = nil; cmd.GetChangeNames() == nil || !t.rules.sums { // otherwise the leader proposes it again, in parts
			err = t.cacheReply(cmd, res)
		}
		if err == nil {
			err = t.stage()
		}
	}
	if err != nil {
		return nil, err
	}
	f.notifyWatcher(t, cmd, res)
	if f.cfg.Observer != nil {
		f.cfg.Observer(index, observed)
	}
	if cmd.GetLevel() != nil || cmd.GetPolicy() != nil {
		f.rules = nil
		f.noPolicies.Store(false)
	}
	if err := t.commit(&f.orphans); err != nil || cmd.GetReclaim() == nil && cmd.GetPurge() == nil {
		return res, err
	}
	return res, f.db.Write() // so that the measured time includes the write, for which other commands also wait
}

// execute runs a command at most once, and leaves its changes and its cached reply in t. An error
// stops the replica.
func (t *txn) execute(cmd *dfsv1.Command) (*dfsv1.Result, error) {
	session, seq := dfs.SessionID(cmd.GetHeader().GetSession()), cmd.GetHeader().GetSeq()
	if session != 0 {
		known, err := t.Session(session)
		if err != nil {
			return nil, err
		}
		if known == nil || known.GetEnding() {
			return t.refusal(dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)), nil
		}
		var before *dfsv1.CachedReply
		if seq != 0 {
			before, err = t.reply(session, seq)
		} else if !cmd.GetChangeNames().GetIntents() { // intents need no seq: their changes are numbered
			return t.refusal(dfserr.Errorf(dfserr.ErrInvalid, "request 0 of session %d", session)), nil
		}
		if err != nil {
			return nil, err
		}
		switch {
		case seq == 0:
		case before.GetSeq() > seq:
			return t.refusal(dfserr.Errorf(dfserr.ErrDuplicate, "request %d of session %d after %d", seq, session, before.GetSeq())), nil
		case before.GetSeq() == seq:
			res := &dfsv1.Result{}
			if err := proto.Unmarshal(before.GetResult(), res); err != nil {
				return nil, dfserr.Errorf(dfserr.ErrCorrupt, "cached reply %d of session %d: %v", seq, session, err)
			}
			addTexts(res)
			return res, nil
		}
		t.checkHeld, t.requester, t.bound = true, session, dfs.InodeID(known.GetMirror())
	}
	res, err := t.dispatchAndAccount(cmd)
	if t.err != nil {
		return nil, t.err
	}
	if len(t.held) > 0 { // the reply is not cached, because the command will be retried
		t.discard()
		res = t.refusal(dfserr.Errorf(dfserr.ErrNamesHeld, "directory %d", t.held[0].GetInode()))
		res.Held = t.held
		return res, nil
	}
	keep := true
	if err != nil {
		// An error that cannot be sent in a reply means that the state itself is damaged. Any other
		// error leaves the state as it was.
		if dfserr.Sentinel(err) == nil || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrFormat) {
			return nil, err
		}
		t.discard()
		res = t.refusal(err)
		res.Unnames, keep = t.unlinkedDirs, isCacheable(err)
	}
	res.Index, res.Watched = uint64(t.index), t.watched
	if keep && !res.GetMore() {
		if err := t.cacheReply(cmd, res); err != nil {
			return nil, err
		}
	}
	if err == nil {
		res.Changed, err = t.changed(cmd)
		return res, err
	}
	return res, nil
}

// MaxCovers bounds the inodes that a request may cover, which means that the client updates its
// cached attributes for them from the reply.
const MaxCovers = 8

// changed returns the new attributes of the inodes that a directory operation covers, if they still
// exist. The client sends these inode numbers without permits, so changed reports only inodes that
// the command visited.
func (t *txn) changed(cmd *dfsv1.Command) ([]*dfsv1.Attr, error) {
	covers := cmd.GetHeader().GetCovers()
	switch cmd.GetOp().(type) {
	case *dfsv1.Command_Create, *dfsv1.Command_Remove, *dfsv1.Command_Rename, *dfsv1.Command_Link:
	default:
		return nil, nil
	}
	if len(covers) > MaxCovers {
		return nil, nil
	}
	var list []*dfsv1.Attr
	for _, number := range covers {
		id := dfs.InodeID(number)
		if !t.visited(id, cmd.GetHeader().GetCaller()) {
			continue
		}
		n, ok, err := t.Inode(id)
		if err != nil {
			return nil, err
		}
		if ok {
			list = append(list, AttrOf(id, &n))
		}
	}
	return list, nil
}

// visited reports whether the command changed an inode, or read it for a caller that is not
// confined to a subtree.
func (t *txn) visited(id dfs.InodeID, c *dfsv1.Caller) bool {
	t.buf = schema.AppendInodeKey(t.buf[:0], id)
	_, changed := t.dirty.get(t.buf)
	return changed || len(c.GetWithin()) == 0 && slices.Contains(t.seen, id)
}

// cacheReply stores a command's result in its session's reply cache, if it has a session and a seq.
func (t *txn) cacheReply(cmd *dfsv1.Command, res *dfsv1.Result) error {
	session := dfs.SessionID(cmd.GetHeader().GetSession())
	if session == 0 || cmd.GetHeader().GetSeq() == 0 {
		return nil
	}
	if !t.rules.keepTexts {
		res = withoutTexts(res)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(res)
	if err != nil {
		return dfserr.Errorf(dfserr.ErrFormat, "encode result: %v", err)
	}
	t.setReply(session, &dfsv1.CachedReply{Seq: cmd.GetHeader().GetSeq(), Result: b})
	return nil
}

// withoutTexts strips the error texts from a result for the reply cache. Texts may change between
// versions of the software, but the replicated state must not.
func withoutTexts(res *dfsv1.Result) *dfsv1.Result {
	if res.GetErrorReason() == "" && len(res.GetRefused()) == 0 {
		return res
	}
	res = proto.CloneOf(res)
	res.ErrorText = ""
	for _, r := range res.GetRefused() {
		r.ErrorText = ""
	}
	return res
}

// addTexts fills in the missing error texts of a cached result with the texts of their sentinels.
func addTexts(res *dfsv1.Result) {
	text := func(reason, text string) string {
		if reason == "" || text != "" {
			return text
		}
		if s := dfserr.Sentinel(dfserr.FromReason(reason, "")); s != nil {
			return s.Error()
		}
		return reason
	}
	res.ErrorText = text(res.GetErrorReason(), res.GetErrorText())
	for _, r := range res.GetRefused() {
		r.ErrorText = text(r.GetErrorReason(), r.GetErrorText())
	}
}

// refusal returns the result for a command that failed.
func (t *txn) refusal(err error) *dfsv1.Result {
	return &dfsv1.Result{ErrorReason: dfserr.Reason(err), ErrorText: err.Error(), Index: uint64(t.index)}
}

// ResultError returns the error that a result carries, wrapping its sentinel, or nil.
func ResultError(res *dfsv1.Result) error {
	return dfserr.FromReason(res.GetErrorReason(), res.GetErrorText())
}

// dispatch runs a command. An unknown command stops the replica.
func (t *txn) dispatch(cmd *dfsv1.Command) (*dfsv1.Result, error) {
	env := namespace.Env{Caller: permission.Root(), Now: cmd.GetTimeNs(), Index: t.index, MaxDepth: t.rules.maxDepth, Guards: t.rules.guards, ACLs: t.rules.acls}
	env.DatesMoves, env.Touches = t.rules.expiry, t.rules.touches
	if h := cmd.GetHeader(); h != nil {
		env.Caller, env.Session = CallerOf(h.GetCaller()), dfs.SessionID(h.GetSession())
	}
	if t.hasSnapshots() || t.hasMirrors() {
		env.CheckDir = t.checkDirLeaves
	}
	o := op{t: t, env: env, cmd: cmd}
	switch c := cmd.GetOp().(type) {
	case *dfsv1.Command_Create:
		return o.create(c.Create)
	case *dfsv1.Command_Remove:
		return o.remove(c.Remove)
	case *dfsv1.Command_Rename:
		return o.rename(c.Rename)
	case *dfsv1.Command_Link:
		return o.link(c.Link)
	case *dfsv1.Command_SetAttr:
		return o.setAttr(c.SetAttr)
	case *dfsv1.Command_Truncate:
		return o.truncate(c.Truncate)
	case *dfsv1.Command_SetXattr:
		return o.setXattr(c.SetXattr)
	case *dfsv1.Command_RemoveXattr:
		return o.removeXattr(c.RemoveXattr)
	case *dfsv1.Command_WriteInline:
		return o.writeInline(c.WriteInline)
	case *dfsv1.Command_AddChunk:
		return o.addChunk(c.AddChunk)
	case *dfsv1.Command_CommitLength:
		return o.commitLength(c.CommitLength)
	case *dfsv1.Command_Accessed:
		return o.accessed(c.Accessed)
	case *dfsv1.Command_ChangeNames:
		return o.changeNames(c.ChangeNames)
	case *dfsv1.Command_Batch:
		return o.batch(c.Batch)
	case *dfsv1.Command_OpenSession:
		return o.openSession(c.OpenSession)
	case *dfsv1.Command_EndSession:
		return o.endSession(c.EndSession)
	case *dfsv1.Command_OpenTail:
		return o.openTail(c.OpenTail)
	case *dfsv1.Command_EndBehind:
		return o.endFileDelegation(c.EndBehind)
	case *dfsv1.Command_EndNames:
		return o.endDirDelegations(c.EndNames)
	case *dfsv1.Command_FenceFile:
		return o.fenceFile(c.FenceFile)
	case *dfsv1.Command_SettleTail:
		return o.finalizeTail(c.SettleTail)
	case *dfsv1.Command_DropEmpty:
		return o.dropEmpty(c.DropEmpty)
	case *dfsv1.Command_Reconfigure:
		return o.reconfigure(c.Reconfigure)
	case *dfsv1.Command_CutDone:
		return o.truncationDone(c.CutDone)
	case *dfsv1.Command_KeepOrphans:
		return o.keepOrphansCommand(c.KeepOrphans)
	case *dfsv1.Command_Reclaim:
		return o.reclaim(c.Reclaim)
	case *dfsv1.Command_GarbageDone:
		return o.garbageDone(c.GarbageDone)
	case *dfsv1.Command_Lock:
		return o.lock(c.Lock)
	case *dfsv1.Command_Token:
		return o.token(c.Token)
	case *dfsv1.Command_Join:
		return o.join(c.Join)
	case *dfsv1.Command_Expel:
		return o.expel(c.Expel)
	case *dfsv1.Command_Revoke:
		return o.revoke(c.Revoke)
	case *dfsv1.Command_Key:
		return o.makeKey(c.Key)
	case *dfsv1.Command_RemoveKey:
		return o.removeKey(c.RemoveKey)
	case *dfsv1.Command_Server:
		return o.server(c.Server)
	case *dfsv1.Command_Drain:
		return o.drain(c.Drain)
	case *dfsv1.Command_Content:
		return o.content(c.Content)
	case *dfsv1.Command_Noted:
		return o.recordServerIndexes(c.Noted)
	case *dfsv1.Command_Used:
		return o.recordUsage(c.Used)
	case *dfsv1.Command_Master:
		return o.master(c.Master)
	case *dfsv1.Command_Settings:
		return o.settings(c.Settings)
	case *dfsv1.Command_Format:
		return o.format(c.Format)
	case *dfsv1.Command_IndexChunks:
		return o.indexChunks()
	case *dfsv1.Command_CountNames:
		return o.countNames()
	case *dfsv1.Command_Quota:
		return o.setQuota(c.Quota)
	case *dfsv1.Command_Clock:
		return &dfsv1.Result{}, nil
	case *dfsv1.Command_Level:
		return o.raiseLevel(c.Level)
	case *dfsv1.Command_TakeSnapshot, *dfsv1.Command_DeleteSnapshot, *dfsv1.Command_RenameSnapshot, *dfsv1.Command_Purge,
		*dfsv1.Command_AllowSnapshots, *dfsv1.Command_Schedule, *dfsv1.Command_Keep, *dfsv1.Command_Adopt:
		return o.dispatchSnapshot()
	case *dfsv1.Command_Mirror:
		return o.changeMirror(c.Mirror)
	case *dfsv1.Command_Date:
		return &dfsv1.Result{}, o.dateSeen(c.Date)
	case *dfsv1.Command_Born:
		return o.markBorn(c.Born)
	case *dfsv1.Command_ServerEvent:
		return &dfsv1.Result{}, o.serverEvent(c.ServerEvent)
	case *dfsv1.Command_Synced:
		return &dfsv1.Result{}, o.synced(c.Synced)
	case *dfsv1.Command_CutFile:
		return o.cutFile(c.CutFile)
	case *dfsv1.Command_ForgetLosses:
		return &dfsv1.Result{}, o.forgetLosses(c.ForgetLosses)
	case *dfsv1.Command_GiveUp:
		return o.giveUp(c.GiveUp)
	case *dfsv1.Command_Expiry:
		return &dfsv1.Result{}, o.changeExpiry(c.Expiry)
	case *dfsv1.Command_Policy, *dfsv1.Command_Class:
		return &dfsv1.Result{}, o.dispatchPolicy()
	case *dfsv1.Command_Renew, *dfsv1.Command_BeginEncode, *dfsv1.Command_FinishEncode, *dfsv1.Command_FinishDecode, *dfsv1.Command_FinishRebuild:
		return &dfsv1.Result{}, o.dispatchStripe()
	}
	return nil, dfserr.Errorf(dfserr.ErrFormat, "the log holds a command %T, which this version of dfs does not support: use a newer dfs",
		cmd.GetOp())
}

// op is one running command.
type op struct {
	t   *txn
	env namespace.Env
	cmd *dfsv1.Command
}

func (o op) chunkEnv() chunks.Env {
	env := chunks.Env{Now: o.env.Now, Index: o.env.Index, PinFactors: o.t.rules.pinFactors}
	if o.t.rules.serverIndex {
		env.MaxDeleted = maxDeletedChunks
	}
	if o.t.hasSnapshots() {
		env.MaxDeleted = maxKeptChunks
	}
	return env
}

// attrs returns a result with an inode's attributes.
func attrs(id dfs.InodeID, n *namespace.Inode) *dfsv1.Result {
	return &dfsv1.Result{Attr: AttrOf(id, n)}
}

// named is attrs for the return values of a namespace operation.
func named(id dfs.InodeID, n namespace.Inode, err error) (*dfsv1.Result, error) {
	if err != nil {
		return nil, err
	}
	return attrs(id, &n), nil
}

func (o op) create(r *dfsv1.CreateRequest) (*dfsv1.Result, error) {
	env := o.env
	if r.GetUnnamed() {
		env = o.asOrigin()
	}
	c, err := namespace.Create(o.t, env, namespace.CreateArgs{
		Parent: RefOf(r.GetParent()), Name: r.GetName(), Mode: r.GetMode(), Rdev: r.GetRdev(), Target: r.GetSymlinkTarget(),
		Exclusive: r.GetExclusive(), MakeParents: r.GetMakeParents(), Truncate: r.GetTruncate(), Writing: r.GetOpen(), Data: r.GetData(),
		ChunkSize: r.GetChunkSize(), Replication: r.GetReplication(), ReplicationSet: r.GetReplicationSet(),
		NoFollow: o.t.rules.noFollow && r.GetParent().GetNoFollow(), Masked: r.GetMasked(), Unnamed: r.GetUnnamed(),
	})
	if err == nil && r.GetOpen() && !c.Created {
		err = o.t.mayChange(c.ID)
	}
	if err != nil {
		return nil, err
	}
	o.t.applyPolicy(&c, r)
	res := &dfsv1.Result{Created: c.Created}
	n := c.Inode
	if r.GetUnnamed() && o.t.rules.sums {
		dir, _, err := namespace.Resolve(o.t, o.env.Caller, namespace.Ref{Inode: dfs.InodeID(r.GetParent().GetInode()), Path: r.GetParent().GetPath()})
		if err != nil {
			return nil, err
		}
		n.Home = dir
		o.t.SetInode(c.ID, n)
	}
	if o.t.rules.regular && r.GetTruncate() && !r.GetOpen() && !n.IsRegular() { // like open(2), an open ignores O_TRUNC on special files
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "%q is not a regular file", r.GetName())
	}
	if n.IsRegular() && (c.Truncate || c.Created && r.GetWantChunk()) {
		f := fileOf(c.ID, &n)
		if c.Truncate {
			if err := o.t.MayWrite(o.env.Session, c.ID, &n); err != nil {
				return nil, err
			}
			if n.DelegatedTo != 0 && uint64(n.DelegationIndex) != o.cmd.GetBehindEnded() {
				return nil, dfserr.Errorf(dfserr.ErrBusy,
					"create %q: inode %d has that name, and a client may hold a write delegation on it", r.GetName(), c.ID)
			}
			if res.More, res.Dropped, err = o.truncateFile(&f, 0); err != nil {
				return nil, err
			}
			o.markTruncated(&n, &f)
			if !res.More {
				if _, err := chunks.WriteInline(&f, 0, false, r.GetData()); err != nil {
					return nil, err
				}
			}
		}
		if r.GetWantChunk() && !res.More && f.Length == 0 && f.Chunks == 0 {
			f.Class = o.t.newDataPolicy(cmp.Or(c.Dir, n.Home)).GetClass()
			added, err := chunks.Add(o.t, o.chunkEnv(), &f, 0, schema.ServerIDs(o.cmd.GetPlacement()), 0)
			if err != nil {
				return nil, err
			}
			o.t.newChunks = append(o.t.newChunks, added.Chunk)
			res.Chunks = []*dfsv1.ChunkConfig{ConfigOf(added.Chunk, &added.Record)}
		}
		if n, err = o.putFile(c.ID, n, f); err != nil {
			return nil, err
		}
	}
	res.Attr = AttrOf(c.ID, &n)
	used := dfs.InodeID(r.GetParent().GetInode())
	if n.IsDir() {
		used = c.ID
	}
	if c.Created {
		if err := o.delegateDir(used, res); err != nil {
			return nil, err
		}
	}
	if r.GetOpen() { // otherwise the client does not need it, and it would enlarge the reply cache
		res.InlineData = n.Inline
	}
	return res, nil
}

// fileOf returns the part of an inode that package chunks works on.
func fileOf(id dfs.InodeID, n *namespace.Inode) chunks.File {
	return chunks.File{
		Inode: id, Length: n.Length, ChunkSizeLog2: n.ChunkSizeLog2, Replication: n.Replication, Inline: n.Inline,
		TailOpen: n.TailOpen, Chunks: n.Chunks, Holes: n.Holes,
	}
}

// putFile is storeFile for a length that does not depend on unsynced writes.
func (o op) putFile(id dfs.InodeID, n namespace.Inode, f chunks.File) (namespace.Inode, error) {
	o.markFile(&n, &f)
	return o.storeFile(id, n, f)
}

// storeFile merges f, as updated by package chunks, into n, stores the inode and returns it. The
// totals are adjusted by the difference from the stored inode.
func (o op) storeFile(id dfs.InodeID, n namespace.Inode, f chunks.File) (namespace.Inode, error) {
	old, err := namespace.Get(o.t, id)
	if err != nil {
		return n, err
	}
	n.Length, n.Inline, n.TailOpen, n.Chunks, n.Holes = f.Length, f.Inline, f.TailOpen, f.Chunks, f.Holes
	n.Unclosed = n.TailOpen && (n.Unclosed || !old.TailOpen && o.t.rules.times)
	keepsSetTime := n.TimeSet && !n.TailOpen
	if !n.TailOpen {
		n.DelegatedTo, n.DelegationIndex = 0, 0
		n.TimeSet, n.WritesWatched, n.Shared = false, false, false
	}
	n.Version = o.env.Index
	if showsWrite(&old, &n) {
		if err := namespace.Written(o.t, o.env, id, &old, &n); err != nil {
			return n, err
		}
	}
	if err = namespace.SetFile(o.t, o.env, id, old, n); err == nil && keepsSetTime {
		o.t.dateNextWrite(id)
	}
	return n, err
}

func (o op) remove(r *dfsv1.RemoveRequest) (*dfsv1.Result, error) {
	var what namespace.What
	switch r.GetWhat() {
	case dfsv1.RemoveRequest_ANY:
		what = namespace.Any
	case dfsv1.RemoveRequest_FILE:
		what = namespace.File
	case dfsv1.RemoveRequest_DIRECTORY:
		what = namespace.Directory
	case dfsv1.RemoveRequest_TREE:
		what = namespace.Tree
	default:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "remove %q: kind %d", r.GetName(), r.GetWhat())
	}
	err := o.checkUnlinks(func(tx namespace.Txn) error {
		return namespace.Remove(tx, o.env, RefOf(r.GetParent()), r.GetName(), what)
	})
	if err != nil {
		return nil, err
	}
	res := &dfsv1.Result{}
	if err := o.delegateExtraDirs(res); err != nil {
		return nil, err
	}
	return res, o.delegateDir(dfs.InodeID(r.GetParent().GetInode()), res)
}

func (o op) rename(r *dfsv1.RenameRequest) (res *dfsv1.Result, err error) {
	err = o.checkUnlinks(func(tx namespace.Txn) (err error) {
		args := renameArgs(r)
		args.NoReplace = args.NoReplace || o.cmd.GetNameWasFree()
		res, err = named(namespace.Rename(tx, o.env, args))
		return err
	})
	if o.cmd.GetNameWasFree() && errors.Is(err, dfserr.ErrExist) {
		err = dfserr.Errorf(dfserr.ErrBusy, "%q has just been created, so its replacement must be synced first", r.GetNewName())
	}
	return res, err
}

func renameArgs(r *dfsv1.RenameRequest) namespace.RenameArgs {
	return namespace.RenameArgs{
		OldParent: RefOf(r.GetOldParent()), OldName: r.GetOldName(), NewParent: RefOf(r.GetNewParent()), NewName: r.GetNewName(),
		NoReplace: r.GetNoReplace(), Exchange: r.GetExchange(),
	}
}

func (o op) link(r *dfsv1.LinkRequest) (*dfsv1.Result, error) {
	return named(namespace.Link(o.t, o.asOrigin(), RefOf(r.GetTarget()), RefOf(r.GetParent()), r.GetName()))
}

func (o op) setAttr(r *dfsv1.SetAttrRequest) (*dfsv1.Result, error) {
	id, n, err := namespace.SetAttr(o.t, o.env, RefOf(r.GetRef()), namespace.AttrChange{
		Mode: r.Mode, UID: r.Uid, GID: r.Gid, Atime: r.AtimeNs, Mtime: r.MtimeNs, AtimeNow: r.GetAtimeNow(), MtimeNow: r.GetMtimeNow(),
		Replication: r.Replication, Flags: (*namespace.Flags)(r.Flags),
	})
	if err != nil {
		return nil, err
	}
	if r.Uid != nil && n.IsDir() && o.t.rules.expiry {
		o.pauseExpiryAfterChown(id, n.UID)
	}
	if (r.MtimeNs != nil || r.GetMtimeNow()) && o.protectTime(id, &n) {
		o.t.SetInode(id, n)
	} else if r.MtimeNs != nil {
		o.t.dateNextWrite(id)
	}
	if r.Flags != nil && n.Flags&namespace.Immutable != 0 && n.Chunks > 0 {
		n.FencedAt = o.env.Index
		o.t.SetInode(id, n)
	}
	res := attrs(id, &n)
	if r.Replication != nil && n.Chunks > 0 {
		f := fileOf(id, &n)
		if res.More, err = o.setReplication(&f); err != nil {
			return nil, err
		}
	}
	return res, nil
}

func (o op) truncate(r *dfsv1.TruncateRequest) (*dfsv1.Result, error) {
	check := namespace.ForTruncate
	if r.GetGrow() && o.t.rules.growsAppendOnly {
		check = namespace.ForGrow
	}
	id, old, n, err := check(o.t, o.env, RefOf(r.GetRef()), dfs.InodeID(r.GetHandleInode()), r.GetLength())
	if err == nil {
		err = o.t.MayWrite(o.env.Session, id, &n)
	}
	if err != nil {
		return nil, err
	}
	f := fileOf(id, &n)
	if r.GetGrow() {
		grown, err := chunks.Grow(o.t, &f, r.GetLength(), o.cmd.GetTailLength())
		if err != nil {
			return nil, err
		}
		if !grown {
			o.t.discard() // nothing was written
			return attrs(id, &old), nil
		}
		if n, err = o.putFile(id, n, f); err != nil {
			return nil, err
		}
		return attrs(id, &n), nil
	}
	more, dropped, err := o.truncateFile(&f, r.GetLength())
	if err != nil {
		return nil, err
	}
	o.markTruncated(&n, &f)
	if n, err = o.putFile(id, n, f); err != nil {
		return nil, err
	}
	res := attrs(id, &n)
	res.More, res.Dropped = more, dropped
	return res, nil
}

// truncateFile sets a file's length, and returns how many chunks it deleted.
func (o op) truncateFile(f *chunks.File, length int64) (more bool, dropped int64, err error) {
	chunked := f.Chunks > 0
	before, err := o.t.ChunkTotals()
	if err != nil {
		return false, 0, err
	}
	env := o.chunkEnv()
	if before.Stripes > 0 {
		env.MaxDeleted = min(env.MaxDeleted, maxDeletedCoded)
	}
	if more, err = chunks.Truncate(o.t, env, f, length, o.cmd.GetTailLength()); err != nil {
		return false, 0, err
	}
	if chunked {
		o.t.keepTruncated(f.Inode, length>>f.ChunkSizeLog2)
		o.recordTruncation(f.Inode)
	}
	after, err := o.t.ChunkTotals()
	return more, after.Garbage - before.Garbage + int64(len(o.t.ownerless)), err
}

// recordTruncation records that chunkservers may still serve bytes that the command has removed
// from a file. The removed chunks that snapshots need get new versions, so that the leader can
// fence the old ones.
func (o op) recordTruncation(id dfs.InodeID) {
	o.t.truncated = id
	for _, chunk := range o.t.ownerless {
		_, _ = chunks.Renew(o.t, o.chunkEnv(), chunk) // fail has kept any error, which stops the replica
	}
	o.t.dirty.set(schema.AppendTruncationKey(nil, o.t.index), &dfsv1.Truncation{Inode: uint64(id), Ownerless: schema.RecastOrNil[uint64](o.t.ownerless)})
}

func (o op) setXattr(r *dfsv1.SetXattrRequest) (*dfsv1.Result, error) {
	flags := namespace.XattrFlags{Create: r.GetCreate(), Replace: r.GetReplace()}
	return named(namespace.SetXattr(o.t, o.env, RefOf(r.GetRef()), r.GetName(), r.GetValue(), flags))
}

func (o op) removeXattr(r *dfsv1.RemoveXattrRequest) (*dfsv1.Result, error) {
	return named(namespace.RemoveXattr(o.t, o.env, RefOf(r.GetRef()), r.GetName()))
}
