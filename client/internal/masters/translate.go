package masters

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"dfs/internal/boottime"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/method"
	dfsv1 "dfs/proto/dfs/v1"
)

// translation converts one call between the client's inode numbers and the leader's (see
// Snapshots).
type translation struct {
	s     *Snapshots
	req   any // to send: the caller's request, or a copy with the leader's numbers
	asked boottime.Instant
	start dfs.InodeID // the inode in a snapshot at which the request starts, or 0
	entry dfs.InodeID // as in view
}

// translate prepares a request. It returns ErrReadOnly for one that would change a snapshot.
func (s *Snapshots) translate(ctx context.Context, req any) (translation, error) {
	t := translation{s: s, req: req}
	switch r := req.(type) {
	case *dfsv1.GetAttrRequest:
		r.Snapshots = true
	case *dfsv1.ReadDirRequest:
		r.Snapshots = true
	case *dfsv1.OpenRequest:
		r.Snapshots = true
	}
	if !s.used.Load() {
		return t, nil
	}
	t.asked = s.boot.Now()
	if !namesSnapshot(req) {
		return t, nil
	}
	t.req = proto.Clone(req.(proto.Message)) // the caller keeps its own for the next attempt
	var failed error
	convert := func(inode, snapshot *uint64) {
		live, v, err := s.origin(dfs.InodeID(*inode))
		if t.start == 0 && v.snapshot != 0 {
			t.start, t.entry = dfs.InodeID(*inode), v.entry
		}
		*inode, *snapshot, failed = live, v.snapshot, errors.Join(failed, err)
	}
	switch r := t.req.(type) {
	case *dfsv1.GetChunksRequest:
		if !r.GetForWrite() {
			convert(&r.Inode, &r.Snapshot)
			for _, f := range r.GetPrefetch() {
				convert(&f.Inode, &f.Snapshot)
			}
		}
	case *dfsv1.AdoptChunksRequest:
		convert(&r.Source.Inode, &r.Source.Snapshot)
	case interface{ GetRef() *dfsv1.Ref }:
		if ref := r.GetRef(); ref != nil && method.NeedsOf(req) == method.NeedsRead {
			convert(&ref.Inode, &ref.Snapshot)
		}
	}
	if failed == nil && namesSnapshot(t.req) {
		failed = dfserr.Errorf(dfserr.ErrReadOnly, "a snapshot cannot be changed")
	}
	if entry, ok := ctx.Value(entryKey{}).(dfs.InodeID); ok {
		t.entry = entry
	}
	return t, failed
}

// TranslateRef converts a reference in place for a streaming call, which translate does not see.
func (s *Snapshots) TranslateRef(ref *dfsv1.Ref) error {
	live, v, err := s.origin(dfs.InodeID(ref.GetInode()))
	ref.Inode, ref.Snapshot = live, v.snapshot
	return err
}

// namesSnapshot reports whether a request has one of the client's numbers for inodes in snapshots.
func namesSnapshot(req any) (found bool) {
	method.Inodes(req, func(inode uint64, _ *uint64) { found = found || InSnapshot(dfs.InodeID(inode)) })
	return found
}

// failed handles the leader's error.
func (t *translation) failed(err error) {
	if t.start != 0 && errors.Is(err, dfserr.ErrStaleInode) {
		t.s.confirm(t.start, nil)
	}
}

// answered converts a reply. What is inside a snapshot needs no lease to be cached, because it
// never changes, so answered marks it as leased if the request has asked for that.
func (t *translation) answered(reply any) {
	claim.Attrs(reply, t.attr)
	switch r := reply.(type) {
	case *dfsv1.AttrReply:
		if req, ok := t.req.(*dfsv1.GetAttrRequest); ok && req.GetLease() && (t.start != 0 || r.GetAttr().GetSnapshot() != 0) {
			r.Leased = isFixed(r.GetAttr().GetSnapshot()) && !r.GetAttr().GetLengthIsBound()
			r.DirLeased = isFixed(req.GetRef().GetSnapshot()) && (r.GetLeased() || r.GetAbsent()) && dfs.CheckName(req.GetRef().GetPath()) == nil
		}
	case *dfsv1.ReadDirReply:
		t.listing(r)
	case *dfsv1.OpenReply:
		located(r.GetAttr(), r.GetChunks())
	case *dfsv1.GetChunksReply:
		located(r.GetAttr(), r.GetChunks())
		for _, other := range r.GetPrefetched() {
			located(other.GetAttr(), other.GetChunks())
		}
	}
}

// isFixed reports whether the value of a field "snapshot" names something that never changes.
func isFixed(snapshot uint64) bool { return snapshot != 0 && snapshot != dfs.SnapshotList }

func (t *translation) attr(a *dfsv1.Attr) {
	if a.GetSnapshot() != 0 {
		a.Inode, a.TailOpen = t.s.number(a.GetInode(), a.GetSnapshot(), t.entry), false
		t.s.confirm(dfs.InodeID(a.GetInode()), new(t.asked))
	}
}

func (t *translation) listing(r *dfsv1.ReadDirReply) {
	r.Parent = t.s.number(r.GetParent(), r.GetParentSnapshot(), t.entry)
	e := r.GetEntries()
	for i := range min(len(e.GetInode()), len(e.GetSnapshot())) {
		e.Inode[i] = t.s.number(e.Inode[i], e.Snapshot[i], t.entry)
	}
	if req := t.req.(*dfsv1.ReadDirRequest); req.GetSession() == 0 || !isFixed(r.GetDir().GetSnapshot()) {
		return
	}
	r.DirLeased = true
	if e == nil {
		return
	}
	e.Leased = make([]bool, len(e.GetInode()))
	for i := range min(len(e.Leased), len(e.GetNlink())) { // without search permission, a listing has only names
		e.Leased[i] = e.Nlink[i] > 0 && (i >= len(e.GetLengthIsBound()) || !e.LengthIsBound[i])
	}
}

// located converts the chunks of a file whose attributes have been converted.
func located(file *dfsv1.Attr, chunks []*dfsv1.ChunkConfig) {
	if file.GetSnapshot() != 0 {
		for _, k := range chunks {
			k.Inode, k.AsOf = file.GetInode(), file.GetSnapshot()
		}
	}
}
