package kcache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/bubble"
)

// fileRig is one file of a page and a half. It plays the cluster and the kernel.
type fileRig struct {
	*testing.T
	*Pages
	page   int64
	truth  wire.Attr
	shared bool
	lease  uint64
	kernel View

	steps  []string
	during map[string]func() error // runs once, in the step that begins with its key
}

const (
	rigInode              = 9
	reader, writer Thread = 1, 2
)

// newFileRig looks the file up and opens it.
func newFileRig(t *testing.T, lease uint64) *fileRig {
	r := &fileRig{T: t, Pages: NewPages(), page: int64(os.Getpagesize()), lease: lease, during: map[string]func() error{}}
	r.truth = wire.Attr{Inode: rigInode, Length: r.page * 3 / 2, MtimeNS: 100, Version: 1, Nlink: 1}
	r.kernel.Length = r.truth.Length
	r.Offer(&r.truth, reader, false)
	if r.open() {
		t.Error("pages are kept at the first open")
	}
	return r
}

func (r *fileRig) open() bool { return r.Opened(Handle{Inode: rigInode}, &r.truth, r.lease) }
func (r *fileRig) close()     { r.Closed(Handle{Inode: rigInode}) }
func (r *fileRig) fill()      { r.Filling(rigInode, Span{0, r.truth.Length}.pages(), reader) }

func (r *fileRig) step(name, detail string) error {
	r.steps = append(r.steps, name+detail)
	if f := r.during[name]; f != nil {
		delete(r.during, name)
		return f()
	}
	return nil
}

func (r *fileRig) Fetch(_ context.Context, a *Answer) error {
	*a.Attr = r.truth
	return nil
}

func (r *fileRig) Drop(_ context.Context, s Span) error {
	return r.step("drop", fmt.Sprint(" from ", s.From/r.page))
}

func (r *fileRig) Raise(_ context.Context, length int64) error {
	r.kernel.Length = max(r.kernel.Length, length)
	return r.step("raise", "")
}

func (r *fileRig) Inspect(_ context.Context, offer func() wire.Attr, onlyLook bool) (View, error) {
	if onlyLook {
		return r.kernel, r.step("look", "")
	}
	a := offer()
	if discarded := r.step("set", ""); discarded == nil {
		r.kernel = View{a.Length, a.CtimeNS}
	}
	return r.kernel, nil
}

func (r *fileRig) want(when string, why Purpose, steps string) {
	r.Helper()
	r.wantWith(when, r.truth, why, steps)
}

// wantWith checks the steps of the reader's request, for which the cluster has answered a.
func (r *fileRig) wantWith(when string, a wire.Attr, why Purpose, steps string) {
	r.Helper()
	r.steps = nil
	if answer := (&Answer{&a, r.shared, r.lease, reader, why, why != ForCatchUp}); !r.Fresh(answer) && r.Refresh(r.Context(), answer, r) != nil {
		r.steps = append(r.steps, "error")
	}
	if got := strings.Join(r.steps, ", "); got != steps {
		r.Errorf("%s: the steps are %q, want %q", when, got, steps)
	}
}

// extend adds ten bytes through this mount, and returns the pages to drop.
func (r *fileRig) extend(w Write) Span {
	w.Inode, w.Span, w.At = rigInode, Span{r.truth.Length, r.truth.Length + 10}, r.truth.Length
	r.truth.Length = w.To
	r.Writing(w)
	defer r.Wrote(w)
	return r.Stored(w, r.lease)
}

func (r *fileRig) truncate(length int64) {
	r.truth.Length = length
	r.truth.Version++
}

func fails() error { return errors.New("failed") }

func TestGrowthDropsBeforeItRaises(t *testing.T) {
	r := newFileRig(t, 0)
	r.fill()
	old := r.truth
	r.truth.Length++
	if r.Offer(&r.truth, reader, false) {
		t.Error("a reply may raise the length")
	}
	r.during["drop"] = fails
	r.want("without a guard", ForStat, "drop from 1, error")
	r.want("after growth", ForStat, "drop from 1, raise")
	r.want("at the same length", ForStat, "")
	r.wantWith("for an overtaken answer", old, ForStat, "")
	r.ReadEnded(rigInode, r.page)
	r.want("after a short READ", ForStat, "drop from 1, raise")
}

func TestPagesThatComeDuringADrop(t *testing.T) {
	r := newFileRig(t, 0)
	r.shared = true
	r.fill()
	r.during["drop"] = func() error {
		if r.Fresh(&Answer{Attr: &r.truth, Shared: true, For: ForRead}) {
			t.Error("a read overtakes the drop")
		}
		r.fill()
		return nil
	}
	r.want("the first read", ForRead, "drop from 0")
	r.want("the second read", ForRead, "drop from 0")
	r.want("without pages", ForRead, "")
}

func TestTruncationIsOfferedUntilTheKernelHasIt(t *testing.T) {
	r := newFileRig(t, 0)
	r.fill()
	old := r.truth
	r.truncate(10)
	blocked := func() error { return ErrBlocked }
	r.during["look"] = blocked
	r.want("while the lookup is blocked", ForStat, "look, drop from 0")
	r.during["look"], r.during["set"] = blocked, fails
	r.want("with a discarded reply too", ForRead, "look, look, set, set")
	r.wantWith("for an answer from before the truncation", old, ForRead, "")

	if r.truth.Mode, r.truth.CtimeNS = 0o600, 5; r.Offer(&r.truth, reader, false) {
		t.Error("a LOOKUP may change the permissions unnoticed")
	}
	r.during["look"] = func() error { r.extend(Write{Thread: reader, Direct: true}); return nil }
	if r.want("after a chmod", ForStat, "look, set"); r.kernel.Length != 20 {
		t.Errorf("a concurrent write has left the length %d", r.kernel.Length)
	}

	r.truncate(5)
	r.during["look"] = func() error { return ErrCannotInspect }
	r.want("without the mount point and a reply", ForCatchUp, "look")
	r.during["look"] = func() error { return ErrCannotInspect }
	if r.want("without the mount point", ForStat, "look"); !r.Offer(&r.truth, reader, false) {
		t.Error("no reply can lower the length")
	}
}

func TestImposedLengths(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newFileRig(t, 0)
		r.truncate(3 * r.page)
		r.Impose(&r.truth, writer, r.lease)
		r.want("during another thread's truncation", ForRead, "raise")
		r.truth.Length++
		r.want("after growth", ForRead, "raise")
		r.want("while the truncation may undo that", ForRead, "raise")
		for _, off := range []int64{-1, 1} {
			a := wire.Attr{Inode: rigInode, Length: r.truth.Length + off}
			if r.KeepLength(&a); a.Length != r.truth.Length {
				t.Errorf("a chmod changes the kernel's length by %d", a.Length-r.truth.Length)
			}
		}
		r.fill()
		r.during["drop"] = func() error { r.truncate(0); r.Impose(&r.truth, writer, r.lease); return nil }
		r.truth.Length++
		r.want("if a truncation overtakes the refresh", ForRead, "drop from 3")
	})
}

// Reads found an empty file after changes that had run during an open with O_TRUNC.
func TestTruncatingOpenUndoesLaterChanges(t *testing.T) {
	for name, change := range map[string]func(*fileRig){
		"a write":      func(r *fileRig) { r.extend(Write{Thread: reader, Direct: true}) },
		"a truncation": func(r *fileRig) { r.truncate(10); r.Impose(&r.truth, reader, r.lease) },
	} {
		const handle = 7
		r := newFileRig(t, 5)
		r.truncate(0)
		r.Impose(&r.truth, writer, r.lease)
		r.Emptying(rigInode, writer, handle)
		change(r)
		r.Flushing(rigInode, writer, handle)
		r.want("after "+name, ForRead, "raise")
		r.want("the second read after "+name, ForRead, "")
	}
}

func TestWhichWritesDropPages(t *testing.T) {
	for name, c := range map[string]struct {
		Write
		gap, drops bool
		nextRead   string
	}{
		"by the reader":                {Write: Write{Thread: reader}},
		"direct, by the reader":        {Write: Write{Thread: reader, Direct: true}},
		"the same on an old kernel":    {Write: Write{Thread: reader, Direct: true, Blind: true}, drops: true},
		"by another thread":            {Write: Write{Thread: writer}, drops: true, nextRead: "raise"},
		"direct, by another thread":    {Write: Write{Thread: writer, Direct: true}, drops: true, nextRead: "raise"},
		"beyond another mount's bytes": {Write: Write{Thread: reader}, gap: true, drops: true, nextRead: "drop from 0"},
	} {
		r := newFileRig(t, 5)
		if r.fill(); c.gap {
			r.lease, r.truth.Length = 0, 5*r.page
		}
		if got := r.extend(c.Write); c.drops && got != paddedPage(r.page+1) || !c.drops && !got.Empty() {
			t.Errorf("a write %s drops %v", name, got)
		}
		if got := r.extend(c.Write); !got.Empty() && !c.Blind {
			t.Errorf("a second write %s drops %v", name, got)
		}
		r.want(name, ForRead, c.nextRead)
	}
}

func TestWhichWritesMayBeZeroed(t *testing.T) { bubble.Test(t, whichWritesMayBeZeroed) }

func whichWritesMayBeZeroed(t *testing.T) {
	page := os.Getpagesize()
	for name, c := range map[string]struct {
		off                          int
		data                         string
		unread, during, locked, want bool
	}{
		"at the end":             {off: 10, data: "\x00\x00", want: true},
		"across the page's rest": {off: page - 1, data: "\x00b", want: true},
		"half done":              {off: 10, data: "\x00a", during: true, want: true},
		"other bytes":            {off: 10, data: "\x00a"},
		"before the end":         {off: 9, data: "\x00"},
		"in the next page":       {off: page, data: "\x00"},
		"in an invalid page":     {off: 10, data: "\x00", unread: true},
		"a whole page":           {data: string(bytes.Repeat([]byte{0}, page)), unread: true, want: true},
		"under a lock":           {off: 10, data: "\x00", locked: true},
	} {
		r := newFileRig(t, 0)
		check := func(want bool) {
			if r.MayBeZeroed(rigInode, writer, int64(c.off), []byte(c.data)) != want {
				t.Errorf("%s: want %v", name, want)
			}
		}
		r.truncate(10)
		r.during["set"] = func() error {
			if !c.unread {
				r.fill()
			}
			if c.during {
				check(c.want)
			}
			return nil
		}
		if r.want(name, ForRead, "look, set"); c.locked {
			r.Locked(rigInode)
		}
		check(c.want && !c.during)
		check(false)
	}
}

func TestWritesAfterACutAreNotRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for thread, wait := range map[Thread]time.Duration{reader: 0, writer: 2 * applyTimeout} {
			r := newFileRig(t, 0)
			r.truncate(10)
			r.want("after a truncation", ForStat, "look, set")
			if time.Sleep(wait); r.MayBeZeroed(rigInode, thread, 0, make([]byte, r.page)) {
				t.Errorf("a page of zeros is refused after %v", wait)
			}
		}
	})
}

func TestDropOfDirtyPages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newFileRig(t, 0)
		r.Opened(Handle{Inode: rigInode, Writes: true, Mapping: true}, &r.truth, 0)
		r.fill()
		r.truncate(10)
		r.during["drop"] = func() error {
			if end := r.MappedEnd(rigInode); end != 10 {
				t.Errorf("the write-back may extend the truncated file to %d bytes", end)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r.TakeTurn(ctx, rigInode)() // The kernel holds the write-back during this truncation.
			return ctx.Err()
		}
		if r.want("after a truncation", ForStat, "look, drop from 0, set"); r.MappedEnd(rigInode) != unknownLength {
			t.Error("later writes are discarded")
		}
	})
}

func TestOwnChmodHidesNoChange(t *testing.T) {
	r := newFileRig(t, 5)
	r.fill()
	r.lease, r.truth.Version = 0, 3
	defer r.TakeTurn(t.Context(), rigInode)() // A mere drop need not wait for it.
	r.Impose(&r.truth, writer, r.lease)
	r.want("the catch-up", ForCatchUp, "drop from 0")
}

func TestNoReplyAnticipatesAnUnlink(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newFileRig(t, 5)
		r.truth.Nlink = 2
		r.Impose(&r.truth, writer, r.lease)
		if r.truth.Nlink = 1; r.Offer(&r.truth, reader, false) {
			t.Error("the kernel could reach zero links")
		}
		if a := r.truth; !r.Offer(&a, reader, true) || !r.SpareLink(&a) || a.Nlink != 2 {
			t.Error("a LOOKUP does not keep the number above zero")
		}
		if time.Sleep(applyTimeout); !r.Offer(&r.truth, reader, false) {
			t.Error("the kernel never learns the number of links")
		}
	})
}

func TestInvisibleThreadsMayRace(t *testing.T) {
	r := newFileRig(t, 5)
	if r.Filling(rigInode, WholeFile(), 0); r.extend(Write{}).Empty() {
		t.Error("a write keeps a page that another thread may have read")
	}
}

func TestUnlinkOfANameThatTheKernelHasMissed(t *testing.T) {
	r := newFileRig(t, 0)
	r.truth.Nlink, r.truth.Length = 2, r.truth.Length+1
	r.Offer(&r.truth, reader, true)
	if r.truth.Nlink, r.truth.CtimeNS = 1, 5; !r.MayLackLinks(&r.truth) {
		t.Error("the kernel stays at zero links")
	}
	r.want("the LOOKUP", ForStat, "look, raise, set")
}

func TestCatchUpInterruptsNoWriter(t *testing.T) {
	r := newFileRig(t, 0)
	r.Opened(Handle{Inode: rigInode, Writes: true}, &r.truth, 0)
	r.fill()
	r.truncate(10)
	r.want("the catch-up", ForCatchUp, "drop from 0")
	r.want("the next read", ForRead, "look, set")
}
