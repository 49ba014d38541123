package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/planted"
	"dfs/master/intents"
	dfsv1 "dfs/proto/dfs/v1"
)

// Intents (docs/adr/0044-intents.md). What a session has changed behind it tells within
// milliseconds (names.go). Before a file's close returns it leaves the changes here, which costs no
// commit; should it end before it has told them, they are made in its place. So they are before it
// loses what it needs for them: a right on a directory, or the session. That each is made once the
// state machine sees to, by their numbers.

const (
	// intentsFile is in the data directory.
	intentsFile = "intents"
	// intentsTimeout is after how long they are made although nothing has happened to the session.
	// A loss of power takes those that are younger.
	intentsTimeout = 500 * time.Millisecond
	// contentTimeout is the same for the bytes of a file, which only masters of earlier releases
	// have stored as intents. Their client keeps sending them to the chunk while it lives.
	contentTimeout = time.Minute
)

// openIntents finds what sessions have left with an earlier process.
func (m *Master) openIntents() error {
	disk, err := m.logFS()
	if err == nil {
		m.intents, err = intents.Open(disk, intentsFile)
	}
	return err
}

// logIntents keeps what a session is about to tell, if that would be accepted now.
func (l *leader) logIntents(_ context.Context, r *dfsv1.ChangeNamesRequest) (*dfsv1.ChangeNamesReply, error) {
	session := dfs.SessionID(r.GetHeader().GetSession())
	if err := checkChanges(r); err != nil {
		return nil, err
	}
	if err := l.checkSpace(); err != nil {
		return nil, err
	}
	if len(r.GetContents()) > 0 {
		// Clients of earlier releases offer the bytes of files that need a chunk. The master cannot
		// promise that a chunkserver will have space for them. After this refusal the client waits
		// for the replicas; after ErrInvalid it would send no intents at all.
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "the master keeps no file data on its way to a chunk")
	}
	number := uint64(0)
	for _, c := range r.GetChanges() {
		if c.GetNumber() <= number {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "change %d of names after %d", c.GetNumber(), number)
		}
		number = c.GetNumber()
	}
	own := func(dfs.InodeID) bool { return false }
	if slices.ContainsFunc(r.GetRights(), (*dfsv1.BehindRight).GetUntold) {
		var err error
		if own, err = l.reserved(session); err != nil {
			return nil, err
		}
	}
	// As the intents are added, so that who ends the session or a right from there on finds them.
	// One that came later would be refused when it is made, and the client, which may tell of the
	// changes only after that, would take them for made.
	check := func() error {
		if l.multiMaster.Load() && !planted.Bug("intents are taken beside other masters") { // the client waits for the commit
			return dfserr.Errorf(dfserr.ErrInvalid, "there are several masters, and intents are with one")
		}
		if !l.sessions.alive(session) {
			return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)
		}
		for _, b := range r.GetRights() {
			n, err := l.inode(dfs.InodeID(b.GetInode()))
			if b.GetUntold() && errors.Is(err, dfserr.ErrStaleInode) && own(dfs.InodeID(b.GetInode())) {
				continue // it is made by then, as the right on its parent stands
			}
			if err != nil || n.BehindBy != session || uint64(n.BehindAt) != b.GetNumber() {
				return dfserr.Errorf(dfserr.ErrBehindLost, "directory %d", b.GetInode())
			}
		}
		return nil
	}
	var list []intents.Intent
	if number > 0 {
		b, err := proto.Marshal(r)
		if err != nil {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "intents: %v", err)
		}
		list = append(list, intents.Intent{Session: session, Number: number, Data: b})
	}
	if err := l.intents.Add(check, list...); err != nil {
		return nil, err
	}
	return &dfsv1.ChangeNamesReply{}, nil
}

// commitIntents makes what a session has left and not told, and gives files what they should hold by
// now: it is about to lose what it needs for that. It can leave no more until open is called.
func (l *leader) commitIntents(ctx context.Context, session dfs.SessionID) (reopen func(), err error) {
	list, reopen := l.intents.Close(session)
	err = l.commitChanges(ctx, list)
	for _, in := range list { // now that the files are there
		if in.Inode == 0 || err != nil {
			continue
		}
		if err = l.commitContent(ctx, in); err == nil {
			l.intents.Landed(session, in.Inode)
		}
	}
	if err != nil {
		reopen()
		return nil, err
	}
	return reopen, nil
}

// commitChanges makes those of a session's intents that are changes of names.
func (l *leader) commitChanges(ctx context.Context, list []intents.Intent) error {
	for _, in := range list {
		if in.Inode != 0 {
			continue
		}
		if err := l.commitIntent(ctx, in); err != nil {
			return err
		}
		l.intents.Told(in.Session, in.Number)
	}
	return nil
}

// awaitsContent reports whether a file still waits for its first bytes.
func (l *leader) awaitsContent(id dfs.InodeID) (n namespace.Inode, ok bool, err error) {
	n, err = l.inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return n, false, nil
	}
	return n, n.Awaits && n.Length == 0, err
}

// commitContent sees to it that a file holds what a session has left for it, unless the bytes have
// arrived, or something else has become of them.
func (l *leader) commitContent(ctx context.Context, in intents.Intent) error {
	for {
		n, ok, err := l.awaitsContent(in.Inode)
		if err != nil || !ok || n.Chunks > 1 {
			return err
		}
		chunk := dfs.ChunkID(0)
		if n.Chunks > 0 {
			if chunk, _, err = l.fileChunk(in.Inode, 0); err != nil {
				return err
			}
			if length, err := l.replicas.Length(ctx, chunk, false); length > 0 || err != nil && !isGone(err) {
				return err // the bytes are there
			}
		}
		placed, err := l.replicas.Place(dfs.DefaultReplication, 0, dfs.DefaultChunkSize)
		if err != nil {
			return err
		}
		d := &deps{}
		err = l.ifEmpty(context.WithValue(ctx, depsKey{}, d), in.Inode, chunk, func(version dfs.Version) *dfsv1.Command {
			return &dfsv1.Command{Placement: placed, Op: &dfsv1.Command_Content{Content: &dfsv1.ContentCommand{
				Inode: uint64(in.Inode), Data: in.Data, Chunk: uint64(chunk), Version: uint64(version),
			}}}
		})
		l.endTruncations(d, err != nil)
		if err != nil && !isGone(err) {
			return err
		}
	}
}

func (l *leader) commitIntent(ctx context.Context, in intents.Intent) error {
	r := &dfsv1.ChangeNamesRequest{}
	if err := proto.Unmarshal(in.Data, r); err != nil {
		return dfserr.Errorf(dfserr.ErrCorrupt, "intents of session %d: %v", in.Session, err)
	}
	for _, c := range r.GetChanges() { // what only the session could go on with is left out
		if c := c.GetCreate(); c != nil {
			c.Open, c.Handle, c.WantChunk = false, 0, false
		}
		if c := c.GetCommit(); c != nil {
			c.Closing = false
		}
		c.Placement, c.Behind = nil, false
	}
	r.Header = nil
	res, err := l.propose(ctx, &dfsv1.Command{Header: &dfsv1.MutationHeader{Session: uint64(in.Session)}, Op: &dfsv1.Command_ChangeNames{ChangeNames: r}})
	if res == nil || errors.Is(err, dfserr.ErrNamesHeld) { // later, perhaps
		return err
	}
	l.auditIntents(l.sessions.memberOf(in.Session), r, res)
	const lost = "changes of names came to nothing that a client had made and not told"
	if refused := res.GetRefused(); err != nil {
		l.log.Warn(lost, "session", uint64(in.Session), "changes", len(r.GetChanges()), "error", err)
	} else if len(refused) > 0 { // the audit log has each one
		kind, inode, name := nameOf(r.GetChanges()[refused[0].GetAt()])
		l.log.Warn(lost, "session", uint64(in.Session), "changes", len(refused), "first", kind, "inode", inode, "name", name, "error", refused[0].GetErrorText())
	}
	return nil
}

// nameOf says which change of names it is, and nothing of what the file holds: logs go where files
// may not.
func nameOf(c *dfsv1.NameChange) (kind string, inode uint64, name string) {
	inode = c.GetInode()
	var b []byte
	switch r := claim.Change(c).(type) {
	case interface{ GetName() []byte }:
		b = r.GetName()
	case interface{ GetOldName() []byte }:
		b = r.GetOldName()
	case interface{ GetInode() uint64 }:
		inode = r.GetInode()
	case interface{ GetRef() *dfsv1.Ref }:
		inode = r.GetRef().GetInode()
	}
	m := c.ProtoReflect()
	if which := m.WhichOneof(m.Descriptor().Oneofs().Get(0)); which != nil {
		kind = string(which.Name())
	}
	return kind, inode, fmt.Sprintf("%q", b)
}

// intentsLoop makes what sessions are slow to tell, and forgets what has arrived.
func (l *leader) intentsLoop(ctx context.Context) {
	tick := time.NewTicker(intentsTimeout / 2)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, session := range l.intents.Older(time.Now().Add(-intentsTimeout)) {
			list, reopen := l.intents.Close(session)
			if err := l.commitChanges(ctx, list); err != nil && ctx.Err() == nil {
				l.log.Warn("changes that a client has made and not told are not made yet", "session", uint64(session), "error", err)
			}
			reopen()
			for _, in := range list {
				if in.Inode == 0 {
					continue
				}
				_, ok, err := l.awaitsContent(in.Inode)
				if ok && time.Since(in.At) > contentTimeout {
					ok, err = false, l.commitContent(ctx, in)
				}
				if err == nil && !ok {
					l.intents.Landed(session, in.Inode)
				}
			}
		}
	}
}
