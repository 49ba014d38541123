package kcache

import (
	"os"
	"testing"
	"time"

	"dfs/fusefs/internal/wire"
	"dfs/internal/bubble"
)

func TestWhichWritesMayBeZeroed(t *testing.T) {
	const inode, writer, other = 2, 7, 8
	page := int64(os.Getpagesize())
	for name, tc := range map[string]struct {
		length, off, ownEnd int64
		data                string
		threads             []uint32
		alone               bool
		wait                time.Duration
		want                bool
	}{
		"at the end":             {length: 10, off: 10, data: "\x00\x00", threads: []uint32{other}, want: true},
		"beyond the end":         {length: 10, off: 20, data: "\x00\x00", threads: []uint32{other}, want: true},
		"across the page's rest": {length: page - 1, off: page - 2, data: "a\x00b", threads: []uint32{other}, want: true},
		"two threads have asked": {length: 10, off: 10, data: "\x00", threads: []uint32{writer, other}, want: true},
		"other bytes":            {length: 10, off: 10, data: "\x00a", threads: []uint32{other}},
		"before the end":         {length: 10, off: 9, data: "\x00", threads: []uint32{other}},
		"in the next page":       {length: 10, off: page, data: "\x00", threads: []uint32{other}},
		"after a whole page":     {length: page, off: page, data: "\x00", threads: []uint32{other}},
		"the writer has asked":   {length: 10, off: 10, data: "\x00", threads: []uint32{writer}},
		"the mount's own length": {length: 10, off: 10, data: "\x00", threads: []uint32{other}, ownEnd: 10},
		"no other writer":        {length: 10, off: 10, data: "\x00", threads: []uint32{other}, alone: true},
		"much later":             {length: 10, off: 10, data: "\x00", threads: []uint32{other}, wait: zeroingTimeout},
	} {
		bubble.Test(t, func(t *testing.T) {
			p, a := NewPages(), &wire.Attr{Inode: inode, Length: tc.length}
			p.Opened(inode, 0)
			p.MayBeZeroed(inode, writer, 0, make([]byte, tc.ownEnd))
			p.BeforeRead(a, !tc.alone, 0, tc.threads[0])
			for attempt, want := range []bool{tc.want, false} {
				for _, thread := range tc.threads {
					p.RecordAttr(a, thread)
				}
				time.Sleep(tc.wait)
				if got := p.MayBeZeroed(inode, writer, tc.off, []byte(tc.data)); got != want {
					t.Errorf("%s, attempt %d: got %v", name, attempt, got)
				}
				if !want {
					break
				}
			}
		})
	}
}

func TestWhichLengthsAreNew(t *testing.T) {
	const inode = 2
	p := NewPages()
	p.Opened(inode, 0)
	expect := func(when string, length int64, want bool) {
		t.Helper()
		p.RecordAttr(&wire.Attr{Inode: inode, Length: length}, 0)
		if got := p.MayBeZeroed(inode, 0, length, []byte{0}); got != want {
			t.Errorf("%s: got %v", when, got)
		}
	}
	p.Distrust(inode)
	expect("after a restart of the worker", 10, false)
	p.BeforeRead(&wire.Attr{Inode: inode, Length: 10}, true, 0, 0)
	expect("with another writer, at the same length", 10, false)
	expect("at a new length", 20, true)
	expect("after a truncation", 0, false)
	expect("at that length again", 20, true)
	p.BeforeRead(&wire.Attr{Inode: inode, Length: 30}, false, 0, 0)
	expect("after the writer's close", 30, true)
}
