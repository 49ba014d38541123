package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"sync/atomic"
	"time"

	"dfs/client/internal/files"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Patcher makes live inodes equal to inodes in the snapshots of another cluster, or of the same
// one: in bytes, holes, owner, mode, modification time, ACLs, extended attributes and flags. The
// copy keeps its own storage policy. Each Attr must come from the client of its side, and errors
// name no path.
//
// A Patcher is safe for concurrent use on different inodes. It takes no locks, so the caller must
// keep all other writers away, as the round of a mirror does.
type Patcher struct {
	attrCopier
	fromLink, toLink *files.Link
	copied           atomic.Int64
}

// Pacer limits the rate at which a Patcher reads its source.
type Pacer interface {
	// Piece returns the most bytes that one call of Do may move, which must be at least 4 KiB.
	Piece() int64
	// Do runs move, which transfers about n bytes, when the limit allows that.
	Do(ctx context.Context, n int, move func() error) error
}

// PatchBase is two regular files that are known to be equal. From is in a snapshot of the source,
// and To in a snapshot of the copy.
type PatchBase struct{ From, To *Attr }

// NewPatcher returns a Patcher between two clients that act as root. pace may be nil.
func NewPatcher(from, to *Client, pace Pacer) *Patcher {
	p := &Patcher{attrCopier: attrCopier{from, to}, fromLink: files.NewLink(), toLink: files.NewLink()}
	if pace != nil {
		p.fromLink.Piece = min(p.fromLink.Piece, max(1, pace.Piece()/dfs.BlockSize)*dfs.BlockSize)
		p.fromLink.Pace = pace.Do
	}
	return p
}

// CopiedBytes returns how many bytes of files the Patcher has written.
func (p *Patcher) CopiedBytes() int64 { return p.copied.Load() }

// Create copies an inode of any type to a free name in dir, and returns the copy, which is on
// stable storage. A directory gets no entries. After a failure the name may have a partial copy,
// which Patch completes.
func (p *Patcher) Create(ctx context.Context, from, dir *Attr, name string) (*Attr, error) {
	if err := cmp.Or(dfs.CheckName([]byte(name)), checkInSnapshot(from)); err != nil {
		return nil, err
	}
	req := &dfsv1.CreateRequest{
		Parent: dir.ref(), Name: []byte(name), Exclusive: true,
		Mode: namespace.StatMode(from.Mode.Type()), Rdev: from.Rdev, SymlinkTarget: []byte(from.Target),
	}
	switch {
	case from.Mode&fs.ModeSymlink != 0: // its mode cannot be set later
		req.Mode = namespace.StatMode(from.Mode)
	case from.Mode.IsRegular():
		p.c.layOut(req, CreateOptions{ChunkSize: from.ChunkSize})
		if from.Chunks == 0 && from.Size > 0 {
			side, done, err := p.src.openSide(ctx, from, p.fromLink)
			if err != nil {
				return nil, err
			}
			req.Data = side.Inline()
			done()
		}
	}
	made, err := changeInode(ctx, p.c, dfsv1.MasterClient.Create, req, &req.Header)
	if err != nil {
		return nil, err
	}
	if p.copied.Add(int64(len(req.GetData()))); from.Chunks == 0 && made.Size == from.Size {
		return p.attributes(ctx, from, made)
	}
	return p.patch(ctx, from, made, nil)
}

// Patch makes live equal to from in place, and reports whether it has changed anything. It leaves
// alone what is equal, and sets the modification time only once the data is on stable storage. The
// error is ErrInvalid if the types, the targets of links or the numbers of devices differ.
//
// Patch skips the chunks that are as in base on both sides, and compares the others by digest. If
// it cannot read one, the error is ErrSourceUnreadable or ErrCopyUnreadable. With a nil base it
// compares all chunks, and rewrites the copy from its first unreadable chunk on.
func (p *Patcher) Patch(ctx context.Context, from, live *Attr, base *PatchBase) (changed bool, err error) {
	if err = checkInSnapshot(from); base != nil {
		err = cmp.Or(err, checkInSnapshot(base.From), checkInSnapshot(base.To))
	}
	if err == nil {
		live, err = p.reread(ctx, live)
	}
	if err != nil {
		return false, err
	}
	if from.Mode.Type() != live.Mode.Type() || from.Target != live.Target || from.Rdev != live.Rdev {
		return false, dfserr.Errorf(dfserr.ErrInvalid, "the copy has another type, link target or device number")
	}
	now, err := p.patch(ctx, from, live, base)
	if errors.Is(err, ErrPermission) && live.Flags&(Immutable|AppendOnly) != 0 { // so something differs
		if now, err = p.setAttr(ctx, live, &dfsv1.SetAttrRequest{Flags: new(uint32(0))}); err == nil {
			now, err = p.patch(ctx, from, now, base)
		}
	}
	if err != nil {
		return false, err
	}
	onlyFinalized := live.BeingWritten && !now.BeingWritten && now.Ctime.Equal(live.Ctime) // the leader does that by itself
	return now.Version != live.Version && !onlyFinalized, nil
}

// SetFlags sets the flags of an inode of the copy, whichever it has now.
func (p *Patcher) SetFlags(ctx context.Context, live *Attr, flags Flags) error {
	set := func(flags Flags) error {
		_, err := p.setAttr(ctx, live, &dfsv1.SetAttrRequest{Flags: new(uint32(flags))})
		return err
	}
	if err := set(flags); !errors.Is(err, ErrPermission) {
		return err
	}
	return cmp.Or(set(0), set(flags)) // no flag can change while Immutable stays
}

func checkInSnapshot(a *Attr) error {
	if a == nil || !InSnapshot(a.Inode) {
		return dfserr.Errorf(dfserr.ErrInvalid, "the source and the base of a patch must be in snapshots")
	}
	return nil
}

func (p *Patcher) setAttr(ctx context.Context, live *Attr, req *dfsv1.SetAttrRequest) (*Attr, error) {
	req.Ref = live.ref()
	return changeInode(ctx, p.c, dfsv1.MasterClient.SetAttr, req, &req.Header)
}

func (p *Patcher) reread(ctx context.Context, live *Attr) (*Attr, error) {
	a, err := p.c.getAttr(ctx, live.ref())
	if err != nil {
		return nil, blame(ErrCopyUnreadable, err)
	}
	return new(attrOf(metacache.AttrOf(a))), nil
}

// blame adds to an error about an unreadable chunk on which side that is.
func blame(side, err error) error {
	if files.IsUnreadable(err) || errors.Is(err, dfserr.ErrLengthUnknown) {
		return fmt.Errorf("%w: %w", side, err)
	}
	return err
}

// patch is Patch for current attributes of the right type. It returns the new ones.
func (p *Patcher) patch(ctx context.Context, from, live *Attr, base *PatchBase) (_ *Attr, err error) {
	if !from.Mode.IsRegular() {
		return p.attributes(ctx, from, live)
	}
	if !from.SameAccess(live) && live.Mode != 0 { // those who could read the old data must not see the new
		if live, err = p.setAttr(ctx, live, &dfsv1.SetAttrRequest{Mode: new(uint32(0))}); err != nil {
			return nil, err
		}
	}
	for cut := int64(math.MaxInt64); ; {
		err = p.content(ctx, from, live, base)
		lost, ok := errors.AsType[*files.UnreadableError](err)
		if !ok || !errors.Is(err, ErrCopyUnreadable) || base != nil || lost.OffInFile >= cut {
			break
		}
		cut = lost.OffInFile // a lost chunk accepts no writes, and only a truncation removes it
		if _, err := p.c.files.TruncateInode(ctx, p.c.caller, &dfsv1.TruncateRequest{Ref: live.ref(), Length: cut}); err != nil {
			return nil, blame(ErrCopyUnreadable, err)
		}
	}
	if err == nil {
		live, err = p.reread(ctx, live)
	}
	if err != nil {
		return nil, err
	}
	return p.attributes(ctx, from, live)
}

// openSide opens a file for one patch. done closes it.
func (c *Client) openSide(ctx context.Context, a *Attr, link *files.Link) (_ *files.Side, done func(), err error) {
	f, reply, err := c.openInode(ctx, a, os.O_RDONLY)
	if err != nil {
		return nil, nil, err
	}
	done = func() { _ = f.Close() } // reads only
	if reply.GetAttr().GetLengthIsBound() {
		done()
		return nil, nil, errLengthUnknown()
	}
	return files.NewSide(f.open, reply, link), done, nil
}

// content patches the bytes, holes and length of a file.
func (p *Patcher) content(ctx context.Context, from, live *Attr, base *PatchBase) (err error) {
	var done func()
	job := &files.Patch{Copied: &p.copied}
	if job.From, done, err = p.src.openSide(ctx, from, p.fromLink); err != nil {
		return blame(ErrSourceUnreadable, err)
	}
	defer done()
	if job.To, done, err = p.c.openSide(ctx, live, p.toLink); err != nil {
		return blame(ErrCopyUnreadable, err)
	}
	defer done()
	if base != nil && from.Chunks > 0 && live.Chunks > 0 { // a base that cannot be opened costs only time
		if job.BaseFrom, done, err = p.src.openSide(ctx, base.From, p.fromLink); err == nil {
			defer done()
		}
		if job.BaseTo, done, err = p.c.openSide(ctx, base.To, p.toLink); err == nil {
			defer done()
		}
	}
	err = p.write(ctx, job, live)
	if lost, ok := errors.AsType[*files.UnreadableError](err); !ok {
		return err
	} else if lost.Side == job.To || lost.Side == job.BaseTo {
		return blame(ErrCopyUnreadable, err)
	}
	return blame(ErrSourceUnreadable, err)
}

// write runs a patch and syncs it. It opens the file for writing only if something differs.
func (p *Patcher) write(ctx context.Context, job *files.Patch, live *Attr) error {
	var f *File
	var refused error
	opening := make(chan struct{}, 1) // guards both; a wait for a mutex would stop virtual time
	job.Writable = func() (*files.File, error) {
		opening <- struct{}{}
		defer func() { <-opening }()
		if f == nil && refused == nil {
			f, _, refused = p.c.openInode(ctx, live, os.O_RDWR)
		}
		if refused != nil {
			return nil, refused
		}
		return f.open, nil
	}
	err := job.Run(ctx)
	if f == nil {
		return err
	}
	if err == nil {
		err = f.Sync(ctx)
	}
	if err == nil {
		err = f.LowLevel().Record(ctx, func() time.Time { return time.Time{} })
	}
	return stripPath(cmp.Or(err, f.Close()))
}

// attributes sets those attributes that differ, and returns the result.
func (p *Patcher) attributes(ctx context.Context, from, live *Attr) (*Attr, error) {
	live, err := p.owner(ctx, from, live) // first, because a change of owner drops privileges
	if err != nil {
		return nil, err
	}
	complete, err := p.xattrs(ctx, from, live)
	switch {
	case err != nil:
	case !complete || live.UID != from.UID || live.GID != from.GID:
		err = dfserr.Errorf(dfserr.ErrNotPermitted, "copying the owner and all extended attributes needs root in both clusters")
	case !from.SameAccess(live) || !from.Mtime.Equal(live.Mtime) || live.BeingWritten && !live.MtimeSet:
		// The leader would date the file of a dead writer later, unless its time has been set.
		live, err = p.modeAndTimes(ctx, from, live)
	case !sameAttributes(from, live):
		live, err = p.reread(ctx, live)
	}
	if err != nil || live.Flags == from.Flags {
		return live, err
	}
	return p.setAttr(ctx, live, &dfsv1.SetAttrRequest{Flags: new(uint32(from.Flags))})
}
