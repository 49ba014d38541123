package kcache

import (
	"context"
	"errors"
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/async"
	"dfs/internal/dfs"
)

// The kernel applies the attributes in a reply late or never, and sets the length before it drops
// the pages. So the mount does not rely on its replies: before it answers, it drops the stale pages
// of an open file and then sets the kernel's length itself (docs/design/page-cache.md).

// Purpose says what a request needs of the kernel.
type Purpose int

// The purposes.
const (
	// ForStat needs the length, the permissions, and no page from before the last change of the
	// attributes.
	ForStat Purpose = iota
	// ForRead also needs no page from before any write. Locks need the same, for mappings.
	ForRead
	// ForCatchUp is ForStat without a request, and ignores the mtime.
	ForCatchUp
)

// Answer is what the cluster has said about a file since a request has arrived.
type Answer struct {
	*wire.Attr
	Shared bool   // other clients may be writing; only needed with ForRead
	Lease  uint64 // as of after the answer
	Thread Thread // of the request
	For    Purpose
	Sent   bool // the reply will have the attributes
}

// View is the part of the kernel's attributes that shows whether it has applied a reply.
type View struct{ Length, CtimeNS int64 }

// Kernel carries out the steps of Refresh for one file. Each is complete when it returns.
type Kernel interface {
	// Fetch replaces an answer with a new one.
	Fetch(context.Context, *Answer) error
	// Drop drops pages.
	Drop(context.Context, Span) error
	// Raise makes the length at least this.
	Raise(ctx context.Context, length int64) error
	// Inspect sends the kernel a reply with the attributes that offer returns, and reports which it
	// has afterwards. With onlyLook, it makes the kernel discard that reply. Otherwise it also
	// waits until all queued requests have been read. After any error but ErrCannotInspect, a later
	// call may succeed.
	Inspect(ctx context.Context, offer func() wire.Attr, onlyLook bool) (View, error)
}

// ErrCannotInspect means that only the replies to programs can lower the kernel's length.
var ErrCannotInspect = errors.New("the guard cannot look the file up")

// ErrBlocked means that the guard's lookup may be waiting for another request.
var ErrBlocked = errors.New("the guard's lookup is blocked")

// maxOffers bounds the replies of one refresh that concurrent writes can make the kernel discard.
const maxOffers = 8

// access is what the kernel's own checks use.
type access struct {
	permissions
	links uint32
}

type permissions struct{ mode, uid, gid uint32 }

func accessOf(a *wire.Attr) access { return access{permissions{a.Mode, a.UID, a.GID}, a.Nlink} }

// suffices reports whether the kernel's checks are right for a file. Too many links do no harm.
func (k access) suffices(a *wire.Attr) bool {
	k.links = min(k.links, a.Nlink)
	return k == accessOf(a)
}

// refreshState is what Refresh keeps for an open file.
type refreshState struct {
	refreshing  async.Slots // held during a refresh
	setting     async.Slots // held by a refresh or a reply that may set the length; taken second
	newest      uint64      // the highest version of the attributes that the mount has seen
	statMtime   int64       // in the latest answer that was not for a read
	access      access      // as the kernel has it
	impositions int         // counts the calls of Impose

	// These fields describe the running refresh.
	dropping  Span
	lowering  *Answer // if it is shorter than the kernel's length may be
	raisingTo int64   // the length is at least this after the raise
	written   bounds  // how far the writes since its beginning reach: really, and for the kernel
}

// observe marks the cached pages as stale if an answer shows that they may be.
func (f *pageFile) observe(a *Answer) {
	f.heardFrom(a.Thread)
	f.sawLinks(a.Nlink)
	changed := a.Version > f.newest
	if a.For == ForRead {
		changed = a.Shared || f.shared || a.Version != f.version || f.lease != 0 && f.lease != a.Lease
	} else if a.For != ForCatchUp {
		changed = changed || f.statMtime != a.MtimeNS && f.mtime != a.MtimeNS
		f.statMtime = a.MtimeNS
	}
	if own := f.unchangedUnder(a.Lease) && !a.Shared; changed && !own {
		f.stale, f.cached = f.stale.join(f.cached), Span{}
	}
	if a.For == ForRead || a.For == ForStat && a.Lease != 0 && f.cached.Empty() {
		f.version, f.lease, f.shared = a.Version, a.Lease, a.Shared
	}
	f.newest, f.access.links = max(f.newest, a.Version), min(f.access.links, a.Nlink)
}

// Fresh reports whether the kernel has what a request needs. Otherwise the caller must call
// Refresh. It never blocks.
func (p *Pages) Fresh(a *Answer) bool {
	fresh := true
	p.ifOpen(a.Inode, func(f *pageFile) {
		f.observe(a)
		unused := f.readers == 0 && a.For != ForRead
		fresh = f.access.suffices(a.Attr) &&
			(unused || f.bounds == bounds{a.Length, a.Length} && f.stale.join(f.dropping).Empty())
	})
	return fresh
}

// withTurns returns an open file, whose turns are made on demand, or nil.
func (p *Pages) withTurns(inode dfs.InodeID) (file *pageFile) {
	p.ifOpen(inode, func(f *pageFile) {
		if file = f; f.setting == nil {
			f.refreshing, f.setting = make(async.Slots, 1), make(async.Slots, 1)
		}
	})
	return file
}

// TakeTurn keeps refreshes from setting a file's length until done is called. If ctx ends first,
// the running refresh starts again after the caller's Impose.
func (p *Pages) TakeTurn(ctx context.Context, inode dfs.InodeID) (done func()) {
	if f := p.withTurns(inode); f != nil && f.setting.Take(ctx) == nil {
		return f.setting.Release
	}
	return func() {}
}

// Refresh gives the kernel what a request needs. It may replace the answer with a newer one.
func (p *Pages) Refresh(ctx context.Context, a *Answer, k Kernel) error {
	for {
		if err := p.tryRefresh(ctx, a, k); !errors.Is(err, ErrBlocked) {
			return err
		}
	}
}

func (p *Pages) tryRefresh(ctx context.Context, a *Answer, k Kernel) error {
	f := p.withTurns(a.Inode)
	if f == nil {
		return nil
	}
	if err := f.refreshing.Take(ctx); err != nil {
		return err
	}
	defer f.refreshing.Release()
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &refresh{pageFile: f, pages: p, kernel: k, answer: a}
	if f.bounds == (bounds{a.Length, a.Length}) && f.access.suffices(a.Attr) {
		return r.dropStale(ctx)
	}
	defer r.endSetting()
	err := r.beginSetting(ctx)
	for again := true; err == nil && again && f.handles > 0; again = r.overtaken() {
		r.beganAt = f.impositions
		err = r.run(ctx)
	}
	return err
}

// refresh is a call of Refresh. Its methods hold Pages.mu, except inside unlocked.
type refresh struct {
	*pageFile
	pages   *Pages
	kernel  Kernel
	answer  *Answer
	beganAt int  // the number of impositions
	sets    bool // it holds refreshState.setting
	dropped bool // the pages from before the request are gone
}

func (r *refresh) unlocked(step func() error) error {
	r.pages.mu.Unlock()
	defer r.pages.mu.Lock()
	return step()
}

func (r *refresh) beginSetting(ctx context.Context) error {
	err := r.unlocked(func() error { return r.setting.Take(ctx) })
	r.sets = err == nil
	return err
}

func (r *refresh) endSetting() {
	if r.sets {
		r.setting.Release()
	}
	r.sets = false
}

// overtaken reports whether the answer may be older than a length that the kernel has got since.
func (r *refresh) overtaken() bool { return r.impositions != r.beganAt || r.handles == 0 }

func (r *refresh) run(ctx context.Context) error {
	a, most := r.answer, r.most
	r.written = bounds{}
	// Within a version a file only grows, except under a lease. So a shorter length either shows a
	// truncation or is outdated, and only a new answer can tell.
	if a.Length < most || a.Version < r.newest || a.Lease != 0 {
		if err := r.unlocked(func() error { return r.kernel.Fetch(ctx, a) }); err != nil {
			return err
		}
		r.observe(a)
	}
	if a.Length < most {
		r.lowering = a
		defer func() { r.lowering = nil }()
	}
	needsReply := a.Length < most || !r.access.suffices(a.Attr)
	if hasWriters := r.mapping > 0 || r.readers < r.handles; hasWriters && a.For == ForCatchUp {
		needsReply = false // A cut could interrupt a program that is alone here. A short READ shows the end.
	}
	var seen View
	if needsReply {
		var err error
		seen, err = r.inspect(ctx, true)
		if errors.Is(err, ErrCannotInspect) && a.Sent && r.leaveToReply() {
			return nil
		}
		if needsReply = err == nil; ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, ErrBlocked) && a.For != ForStat { // Only a stat can hold a directory's lock.
			return err
		}
	}
	if a.Length > r.most {
		r.stale = r.stale.join(Span{r.most, a.Length}.pages().within(r.cached))
	}
	if !r.dropped || a.Length > r.most { // Otherwise a series of truncations could overtake it forever.
		if err := r.dropStale(ctx); err != nil {
			return err
		}
	}
	if r.dropped = true; r.overtaken() {
		return nil
	}
	if err := r.raise(ctx); err != nil || !needsReply {
		return err
	}
	return r.setAttributes(ctx, seen)
}

// leaveToReply assumes that the kernel will apply the reply to a program. It reports whether the
// refresh must end here, because a notification would void that reply. A lower length drops the
// pages too.
func (r *refresh) leaveToReply() bool {
	a := r.answer
	lowers, permits := a.Length < r.least, a.For == ForStat && !r.access.suffices(a.Attr)
	r.bounds = bounds{min(r.least, a.Length), max(min(r.most, a.Length), r.written.most)}
	if lowers {
		r.cut = cut{length: a.Length, filled: true, unseen: true, endedAt: time.Now(), later: a.Thread}
	}
	if lowers || permits {
		r.access = accessOf(a.Attr)
		r.bounds = bounds{a.Length, max(a.Length, r.most)}
		r.stale = r.held()
	}
	return lowers || permits
}

func (r *refresh) inspect(ctx context.Context, onlyLook bool) (v View, err error) {
	err = r.unlocked(func() error {
		v, err = r.kernel.Inspect(ctx, r.offer, onlyLook)
		return err
	})
	return v, err
}

func (r *refresh) dropStale(ctx context.Context) error {
	s := r.stale
	if s.Empty() {
		return nil
	}
	r.dropping, r.stale, r.cached = s, Span{}, r.cached.without(s) // first, because the drop may miss a page that comes meanwhile
	yields := r.sets && r.mapping > 0                              // The kernel writes no dirty page while a truncation waits.
	if yields {
		r.endSetting()
	}
	err := r.unlocked(func() error { return r.kernel.Drop(ctx, s) })
	if r.dropping = (Span{}); err != nil {
		r.stale = r.stale.join(s)
	} else if yields {
		err = r.beginSetting(ctx)
	}
	return err
}

func (r *refresh) raise(ctx context.Context) error {
	length := r.answer.Length
	if r.refreshed = length; length <= r.least {
		return nil
	}
	r.most, r.raisingTo = max(r.most, length), r.lasting(length)
	err := r.unlocked(func() error { return r.kernel.Raise(ctx, length) })
	if r.most = max(r.most, length); err == nil { // An imposed length may have come first.
		r.least = max(r.least, r.raisingTo)
	}
	return err
}

// setAttributes lowers the kernel's length and sets its permissions. No notification can do that,
// so the guard looks the file up until the kernel has applied a reply.
func (r *refresh) setAttributes(ctx context.Context, v View) error {
	a := r.answer
	defer r.cut.end(a.Thread)
	for offers := 0; offers < maxOffers && !r.overtaken(); offers++ {
		if v.CtimeNS == a.CtimeNS {
			r.access = accessOf(a.Attr)
		}
		tooLong := v.Length > max(a.Length, r.written.least)
		if !tooLong && r.access.suffices(a.Attr) {
			r.most = max(a.Length, r.written.most)
			if time.Since(r.wroteAt) < applyTimeout {
				r.most = max(r.most, r.unapplied)
			}
			return nil
		}
		if tooLong && !r.cut.running {
			r.cut, r.stale = cut{running: true}, r.held()
			if err := r.dropStale(ctx); err != nil || r.overtaken() {
				return err
			}
		}
		var err error
		if v, err = r.inspect(ctx, false); err != nil {
			break
		}
	}
	return ctx.Err() // The next refresh tries again.
}

// offer returns the attributes for the guard's lookup. It runs while Inspect waits. They must not
// undo a write that the kernel has finished since the answer.
func (r *refresh) offer() wire.Attr {
	r.pages.mu.Lock()
	defer r.pages.mu.Unlock()
	a := *r.answer.Attr
	a.Length = max(a.Length, r.written.least)
	r.mayFall(a.Length)
	if r.mtime = a.MtimeNS; r.mayDropLink() {
		a.Nlink++
	}
	if r.cut.running {
		r.cut.length = a.Length
	}
	return a
}
