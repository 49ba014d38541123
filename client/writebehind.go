package client

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/mem"

	"dfs/client/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Write-behind (docs/adr/0022-write-behind.md): a write returns once it is on its way. That is
// allowed under a right of the master, which nobody else has a file open beside, and while the
// client is sure to have it: for as long as it trusts its cache. What is on its way
//   - is waited for by everything of this client that depends on it (land);
//   - is sent again after a failure only under a configuration that was learnt before a moment at
//     which the client was sure of the right (MaySend). The master gives chunks new versions when
//     it takes the right from a client that is silent, so that nothing sent under older ones takes
//     effect;
//   - fails, when the right is lost: every descriptor that has the file open for writing reports
//     it.
//
// When the trust ends, or the stream to the master, nothing new is written behind, and what is on
// its way is not sent again until the master has said, in the first answer on a new stream, that
// the right still stands.

const (
	// behindMax bounds the bytes that a client has on their way behind, and behindFileMax those of
	// one file.
	behindMax     = 32 * dfs.MiB
	behindFileMax = 8 * dfs.MiB
	// behindAskEvery is how often the right to write a file behind is asked for that was not
	// granted.
	behindAskEvery = 2 * time.Second
	// behindNoSpace is for how long nothing is written behind after a chunkserver had no space.
	behindNoSpace = 30 * time.Second
)

// behindTable is what a client has on its way.
type behindTable struct {
	c       *Client
	flights atomic.Int64 // in all files

	mu     sync.Mutex
	open   map[dfs.InodeID]*openInode // guarded by mu: open, or with something on its way
	seq    uint64                     // guarded by mu: of the last flight
	bytes  int64                      // guarded by mu
	news   chan struct{}              // guarded by mu: closed and replaced when flights end or rights change
	fullTo time.Time                  // guarded by mu: nothing is written behind before
	roomAt time.Time                  // guarded by mu: when the master last said that the chunkservers have room, by granting a right
	ended  func(*dfsv1.BehindRight)   // guarded by mu: tells the masters that a right has, on the latest stream; nil: there was none
}

// behindFile is what is on its way to one file, and by what right; behindTable.mu guards it.
type behindFile struct {
	handles int                      // open
	writers int                      // of those, for writing
	right   *behindRight             // the newest; nil: none yet
	flights map[uint64]*behindFlight // by seq
	bytes   int64
	asks    int  // questions for a right under way
	spoilt  bool // a right that they are answered with has ended already
	askedAt time.Time
}

// behindRight is one right; behindTable.mu guards it.
type behindRight struct {
	inode  dfs.InodeID
	number uint64 // 0: there is none; the file cannot be found by others then (nameTable.wantChunk)
	gen    uint64 // of the Tree under which the client is sure of it
	ended  bool   // nothing new is written under it
	wanted bool   // the master waits for it
	lost   bool   // nothing is sent again under it
}

// behindFlight is one write on its way.
type behindFlight struct {
	t        *behindTable
	in       *openInode
	right    *behindRight
	seq      uint64
	from, to int64 // in the file
	sparse   bool  // it may leave a hole before it
	awaited  bool  // it was not accepted: its writer waits for it, and is told alone
	done     chan struct{}
	err      error // valid once done is closed

	sent atomic.Pointer[chunkio.Pending] // nil: not yet
}

func newBehindTable(c *Client) *behindTable {
	return &behindTable{c: c, open: map[dfs.InodeID]*openInode{}, news: make(chan struct{})}
}

func (t *behindTable) dropIdleLocked(in *openInode) {
	if b := &in.behind; b.handles == 0 && len(b.flights) == 0 && b.asks == 0 && t.open[in.inode] == in {
		delete(t.open, in.inode)
		t.c.locks.forget(in.inode)
		t.c.masters.Permits.Drop(in.inode)
	}
}

func (t *behindTable) newsLocked() {
	close(t.news)
	t.news = make(chan struct{})
}

// closing says that a handle for writing is about to be closed, and reports whether the file has no
// other. With the last one goes the right: the master takes it back when it is told of the close.
func (t *behindTable) closing(f *file) (last bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := &f.behind
	if b.writers--; b.writers > 0 {
		return false
	}
	if b.right != nil {
		b.right.ended = true
	}
	return true
}

// sureLocked reports whether the client is sure to have a right.
func (t *behindTable) sureLocked(r *behindRight) bool {
	gen, ok := t.c.tree.Trusted()
	return ok && gen == r.gen && !r.lost
}

// giveBackLocked tells the master that a right has ended, once nothing is on its way under it.
func (t *behindTable) giveBackLocked(e *dfsv1.BehindRight) {
	if in := t.open[dfs.InodeID(e.GetInode())]; in != nil {
		for _, fl := range in.behind.flights {
			if fl.right.number == e.GetNumber() {
				return // the last of them does
			}
		}
	}
	t.tellEndedLocked(e)
}

// giveBack tells the master that a right has ended.
func (t *behindTable) giveBack(e *dfsv1.BehindRight) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tellEndedLocked(e)
}

func (t *behindTable) tellEndedLocked(e *dfsv1.BehindRight) {
	if t.ended != nil {
		t.ended(e)
	}
}

// beginStream ends all rights at the beginning of a stream, and returns those with something on its
// way.
func (t *behindTable) beginStream(giveBack func(*dfsv1.BehindRight)) (dirty []*dfsv1.BehindRight) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = giveBack
	for _, in := range t.open {
		b, seen := &in.behind, map[uint64]bool{} // by number, which several files may share
		b.spoilt = true
		if b.right != nil {
			b.right.ended = true
		}
		for _, fl := range b.flights {
			r := fl.right
			if r.number == 0 {
				continue
			}
			r.ended, r.wanted = true, true
			if !r.lost && !seen[r.number] {
				seen[r.number] = true
				dirty = append(dirty, &dfsv1.BehindRight{Inode: uint64(r.inode), Number: r.number})
			}
		}
	}
	return dirty
}

// confirmed takes the first answer on a stream: refused are those of dirty that do not stand any
// more.
func (t *behindTable) confirmed(dirty, refused []*dfsv1.BehindRight) {
	t.mu.Lock()
	var lost []*openInode
	gen, ok := t.c.tree.Trusted()
	for _, d := range dirty {
		gone := slices.ContainsFunc(refused, func(b *dfsv1.BehindRight) bool { return b.GetNumber() == d.GetNumber() && b.GetInode() == d.GetInode() })
		in := t.open[dfs.InodeID(d.GetInode())]
		if in == nil {
			continue
		}
		for _, fl := range in.behind.flights {
			switch {
			case fl.right.number != d.GetNumber():
			case gone:
				fl.right.lost = true
				lost = append(lost, in)
			case ok:
				fl.right.gen = gen
			}
		}
	}
	t.newsLocked()
	t.mu.Unlock()
	for _, in := range lost {
		t.failed(in, errBehindLost(in.inode))
	}
}

// lose takes all rights: the session has been lost.
func (t *behindTable) lose() {
	t.mu.Lock()
	var lost []*openInode
	for _, in := range t.open {
		if r := in.behind.right; r != nil {
			r.ended, r.lost = true, true
		}
		for _, fl := range in.behind.flights {
			fl.right.ended, fl.right.lost = true, true
		}
		if len(in.behind.flights) > 0 {
			lost = append(lost, in)
		}
	}
	t.newsLocked()
	t.mu.Unlock()
	for _, in := range lost {
		t.failed(in, errBehindLost(in.inode))
	}
}

func errBehindLost(inode dfs.InodeID) error {
	return dfserr.Errorf(dfserr.ErrBehindLost, "inode %d", inode)
}

// failed has every File on an inode told that something is lost that had been accepted. By then
// this client has forgotten what it knows of the bytes and the length: some of that may be known to
// nobody else.
func (t *behindTable) failed(in *openInode, err error) {
	t.forget(in)
	in.fail(err)
}

func (t *behindTable) forget(in *openInode) {
	t.c.contents.Drop(in.inode)
	if t.c.tree != nil {
		t.c.tree.Drop(in.inode) // whoever keeps pages goes by the lease, which is another from now on
	}
	in.outdated()
}

// endRights is told by the master that rights end.
func (t *behindTable) endRights(list []*dfsv1.BehindRight) {
	var wanted []*behindFlight
	defer func() { hurry(wanted) }() // without mu
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range list {
		if in := t.open[dfs.InodeID(e.GetInode())]; in != nil {
			b := &in.behind
			b.spoilt = true
			if b.right != nil && b.right.number == e.GetNumber() {
				b.right.ended = true
			}
			for _, fl := range b.flights {
				if fl.right.number == e.GetNumber() {
					fl.right.ended, fl.right.wanted = true, true
					wanted = append(wanted, fl)
				}
			}
		}
		t.giveBackLocked(e)
	}
}

// ask begins a question to the master that may be answered with the right to write a file behind.
// stream goes with it, and asked takes the answer.
func (t *behindTable) ask(f *file) (stream uint64, asked func(number uint64)) {
	none := func(uint64) {}
	if t.c.tree == nil || !f.wantsBehind.Load() {
		return 0, none
	}
	t.c.masters.Wake()
	gen, ok := t.c.tree.Trusted()
	stream = t.c.masters.Stream()
	if !ok || stream == 0 {
		return 0, none
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	b := &f.behind
	if b.asks == 0 {
		b.spoilt = false
	}
	b.asks++
	b.askedAt = time.Now()
	return stream, func(number uint64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		b.asks--
		old := b.right
		switch {
		case number == 0 && old != nil:
			old.ended = true
		case number == 0, b.spoilt, b.writers == 0, old != nil && (number < old.number || number == old.number && !old.ended || old.lost && number == old.number):
		default:
			b.right = &behindRight{inode: f.inode, number: number, gen: gen}
		}
		if number != 0 {
			t.roomAt = time.Now()
		}
		t.dropIdleLocked(f.openInode)
	}
}

// dueToAsk reports whether a file has no right to be written behind, and it is time to ask for it.
func (t *behindTable) dueToAsk(in *openInode) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := &in.behind
	return (b.right == nil || b.right.ended || !t.sureLocked(b.right)) && time.Since(b.askedAt) >= behindAskEvery
}

// begin notes a write of a file that is about to be sent, once there is room for it; nil when it
// may not be behind.
func (t *behindTable) begin(ctx context.Context, f *file, from, to int64) (*behindFlight, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		b := &f.behind
		if b.right == nil || b.right.ended || !t.sureLocked(b.right) || time.Now().Before(t.fullTo) {
			return nil, nil
		}
		if n := to - from; b.bytes+n <= behindFileMax && t.bytes+n <= behindMax {
			return t.flightLocked(f.openInode, b.right, from, to), nil
		}
		news := t.news
		t.mu.Unlock()
		select {
		case <-news:
		case <-ctx.Done():
			t.mu.Lock()
			return nil, ctx.Err()
		}
		t.mu.Lock()
	}
}

// carry notes n bytes at the beginning of a file that have been accepted while they fitted into the
// inode, and are to be carried to its first chunk. There is none yet, nor a right to write it
// behind.
func (t *behindTable) carry(in *openInode, n int64) *behindFlight {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.flightLocked(in, &behindRight{inode: in.inode}, 0, n)
}

// board has what carry noted fly under the right to write the file behind, if there is one.
func (t *behindTable) board(fl *behindFlight) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := fl.in.behind.right
	if r == nil || r.ended || !t.sureLocked(r) {
		return false
	}
	fl.right = r
	return true
}

func (t *behindTable) flightLocked(in *openInode, r *behindRight, from, to int64) *behindFlight {
	b := &in.behind
	t.seq++
	fl := &behindFlight{t: t, in: in, right: r, seq: t.seq, from: from, to: to, done: make(chan struct{})}
	b.flights[fl.seq] = fl
	b.bytes += to - from
	t.bytes += to - from
	t.flights.Add(1)
	return fl
}

// accept reports whether a write that has been sent may be left to itself: the client is sure of
// its right now, after it was sent. If so, its file is known to be that long.
func (fl *behindFlight) accept() bool {
	t := fl.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.sureLocked(fl.right) {
		return false
	}
	size, known := t.c.tree.Accepted(fl.right.inode, fl.to)
	fl.sparse = !known || size < fl.from
	return true
}

// landed ends a flight.
func (t *behindTable) landed(fl *behindFlight, err error) {
	if err != nil && !fl.awaited { // before anybody who waits is told
		t.forget(fl.in)
		t.c.forget(fl.in.inode)
		fl.in.fail(err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if errors.Is(err, dfserr.ErrNoSpace) {
		t.fullTo = time.Now().Add(behindNoSpace)
	}
	b := &fl.in.behind
	delete(b.flights, fl.seq)
	b.bytes -= fl.to - fl.from
	t.bytes -= fl.to - fl.from
	t.flights.Add(-1)
	fl.err = err
	close(fl.done)
	if r := fl.right; r.wanted {
		t.giveBackLocked(&dfsv1.BehindRight{Inode: uint64(r.inode), Number: r.number})
	}
	t.dropIdleLocked(fl.in)
	t.newsLocked()
}

// MaySend implements chunkio.Guard.
func (fl *behindFlight) MaySend() (news <-chan struct{}, err error) {
	t := fl.t
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case fl.right.lost:
		return nil, errBehindLost(fl.right.inode)
	case t.sureLocked(fl.right):
		return nil, nil
	}
	return t.news, dfserr.Errorf(dfserr.ErrBusy, "inode %d: the right to write it behind is in doubt", fl.right.inode)
}

// await waits until every write of a file has landed that is on its way now, is before (nil: any)
// and overlaps a range.
func (t *behindTable) await(ctx context.Context, inode dfs.InodeID, from, to int64, before *behindFlight) error {
	list := t.under(inode, from, to, before)
	if len(list) > 0 {
		poke(t.c.names.hurry) // its chunk may be one of the changes that are not told yet
	}
	return awaitFlights(ctx, list)
}

// under returns what await waits for.
func (t *behindTable) under(inode dfs.InodeID, from, to int64, before *behindFlight) (list []*behindFlight) {
	if t.flights.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if in := t.open[inode]; in != nil {
		for _, fl := range in.behind.flights {
			if (before == nil || fl.seq < before.seq) && fl.from < to && from < fl.to {
				list = append(list, fl)
			}
		}
	}
	return list
}

// hurry has flights leave that are kept back.
func hurry(list []*behindFlight) {
	for _, fl := range list {
		if p := fl.sent.Load(); p != nil {
			p.Hurry()
		}
	}
}

func awaitFlights(ctx context.Context, list []*behindFlight) error {
	hurry(list)
	for _, fl := range list {
		select {
		case <-fl.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// land waits until everything of a file has landed that is on its way now. That it has failed is
// told by the descriptors.
func (t *behindTable) land(ctx context.Context, inode dfs.InodeID) error {
	return t.await(ctx, inode, 0, dfs.MaxFileLength, nil)
}

// landAll is land for all files.
func (t *behindTable) landAll(ctx context.Context) error {
	for _, inode := range t.inodes() {
		if err := t.land(ctx, inode); err != nil {
			return err
		}
	}
	return nil
}

// inodes returns the files with something on its way.
func (t *behindTable) inodes() []dfs.InodeID {
	if t.flights.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []dfs.InodeID
	for inode, in := range t.open {
		if len(in.behind.flights) > 0 {
			list = append(list, inode)
		}
	}
	return list
}

// busy reports whether something is on its way to a file.
func (t *behindTable) busy(inode dfs.InodeID) bool {
	if t.flights.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	in := t.open[inode]
	return in != nil && len(in.behind.flights) > 0
}

// sparse reports whether something is on its way to a file that may leave holes.
func (t *behindTable) sparse(inode dfs.InodeID) bool {
	if t.flights.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if in := t.open[inode]; in != nil {
		for _, fl := range in.behind.flights {
			if fl.sparse {
				return true
			}
		}
	}
	return false
}

// idle reports whether there is no right and nothing on its way.
func (t *behindTable) idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, in := range t.open {
		if b := &in.behind; len(b.flights) > 0 || b.right != nil && !b.right.ended {
			return false
		}
	}
	return true
}

// WriteBehindAt is WriteAt for a client with Config.CacheNames, except that it may return when p is
// on its way, with up to 8 MiB of the file and 32 MiB in all that the replicas do not have yet.
// That is so only while no other session has the file open; everybody who asks for it, or opens it,
// waits until they have it, so that nothing of this shows. Sync, Record, Close, Truncate, locks and
// reads of this client wait for it too. What is on its way when this process dies, or does not
// reach the master for three seconds while others want the file, is lost.
//
// An error may be that of an earlier write. It stays with every File of this client that has the
// file open for writing: later writes, Sync and Close return it.
func (f *File) WriteBehindAt(p []byte, off int64) (int, error) {
	if f.neverBehind() {
		return f.WriteAt(p, off)
	}
	if err := f.useFor("write", true); err != nil {
		return 0, err
	}
	if err := checkSpan(off, int64(len(p))); err != nil {
		return 0, pathErr("write", f.name, err)
	}
	f.wantsBehind.Store(true)
	n, err := f.writeBehind(f.ctx, p, off)
	return n, pathErr("write", f.name, err)
}

// neverBehind reports whether no write through the handle may be behind.
func (f *file) neverBehind() bool {
	return f.c.tree == nil || f.flag&os.O_APPEND != 0 || f.handle == 0
}

func (f *file) writeBehind(ctx context.Context, p []byte, off int64) (int, error) {
	f.mu.Lock()
	inline := f.inline
	f.mu.Unlock()
	if inline && off+int64(len(p)) <= dfs.InlineMax || len(p) == 0 {
		return f.writeAt(ctx, p, off)
	}
	u, err := f.underLocks(ctx)
	if err != nil {
		return 0, f.failed(ctx, err)
	}
	f.outdated()
	defer f.outdated()
	f.c.contents.Writing(f.inode, f, off)
	if inline && f.writeWhole(u.ctx, p, off) {
		return f.wrote(ctx, p, off, len(p), u.end(nil))
	}
	if _, err = f.writeInlineAt(u.ctx, p, off); err == nil {
		err = f.askBehind(u.ctx, off/f.chunkSize)
	}
	n := 0
	for _, q := range f.split(p, off, dfs.FrameSize) {
		behind := false
		if err == nil {
			behind, err = f.writePartBehind(u.ctx, q)
		}
		if err == nil && !behind {
			m := 0
			m, err = f.writeChunks(u.ctx, p[q.at:], off+q.at)
			n += m
		}
		if err != nil || !behind {
			break
		}
		n += len(q.dst)
	}
	return f.wrote(ctx, p, off, n, u.end(err))
}

// askBehind asks for the right to write the file behind, if that is due, by way of the chunk at an
// index.
func (f *file) askBehind(ctx context.Context, index int64) error {
	f.mu.Lock()
	known := f.writerLocked(index) != nil
	f.mu.Unlock()
	if !known || !f.c.behind.dueToAsk(f.openInode) {
		return nil // finding the chunk asks
	}
	_, err := f.chunksToWrite(ctx, index)
	return err
}

// writePartBehind writes a part behind, if that is allowed.
func (f *file) writePartBehind(ctx context.Context, q part) (allowed bool, err error) {
	w, err := f.writer(ctx, q.index)
	if err != nil {
		return false, err
	}
	fl, err := f.sendBehind(ctx, w, q, ctx)
	if err != nil || fl == nil {
		return false, err
	}
	if fl.awaited {
		err = fl.outcome(ctx)
	}
	return true, err
}

// sendBehind sends a part of a write behind, if that is allowed; nil: it is not. Nothing was sent
// if there is an error. A write that is awaited may not be left to itself: it is not sent again
// once waits has ended.
func (f *file) sendBehind(ctx context.Context, w *chunkio.Writer, q part, waits context.Context) (*behindFlight, error) {
	from := q.index*f.chunkSize + q.off
	fl, err := f.c.behind.begin(ctx, f, from, from+int64(len(q.dst)))
	if err != nil || fl == nil {
		return nil, err
	}
	buf := f.c.dataPool.Buffers().Get(len(q.dst))
	copy(*buf, q.dst)
	data := mem.BufferSlice{f.c.dataPool.Buffers().Own(buf)}
	m := chunkio.Mutation{Kind: dfsv1.MutationKind_WRITE, Off: q.off, Len: int64(len(q.dst)), Data: data, CRCs: dfs.BlockCRCs(q.off, q.dst), Gather: true}
	data.Ref() // ours, should it have to be sent to another chunk
	p, err := f.startAfter(ctx, w, m, fl)
	if err != nil {
		data.Free()
		f.c.behind.landed(fl, nil) // it never took off
		return nil, err
	}
	fl.sent.Store(p)
	p.Guard(fl)
	if fl.accept() {
		waits = context.Background() // it ends by itself
		m.Guard = fl
		f.mu.Lock()
		f.writtenLocked()
		f.mu.Unlock()
	} else {
		fl.awaited = true
		p.Hurry()
		m.Guard = guardOf(ctx)
		p.Guard(m.Guard)
	}
	f.c.wg.Go(func() {
		defer data.Free()
		f.c.behind.landed(fl, f.finishBehind(waits, fl, w, q.index, p, m))
	})
	return fl, nil
}

// outcome waits for the end of a flight.
func (fl *behindFlight) outcome(ctx context.Context) error {
	select {
	case <-fl.done:
		return fl.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finishBehind waits for a write on its way, no longer than waits: after that it is not sent again.
// When its chunk has been cut off, by what came before the write, it goes to the chunk that takes
// its place. If nobody waits for it that takes the right, too.
func (f *file) finishBehind(waits context.Context, fl *behindFlight, w *chunkio.Writer, index int64, p *chunkio.Pending, m chunkio.Mutation) error {
	ctx, cancel := f.c.opContext(f.c.ctx)
	defer cancel()
	for range vanishedTries {
		res, err := p.Wait(waits)
		if err == nil {
			f.acked(index, w, m.Off+m.Len, res)
			f.outdated()
			return nil
		}
		if !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
		f.forget(index, w)
		if w, err = f.writer(ctx, index); err != nil {
			return err
		}
		m.Data.Ref() // the Writer's
		if p, err = f.startAfter(ctx, w, m, fl); err != nil {
			return err
		}
		fl.sent.Store(p)
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunk %d of the file is cut off again and again", index)
}
