package client

import (
	"context"

	"dfs/internal/dfs"
)

// never is a context that has ended: what is called with it gives up where it would wait.
var never = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// WriteNow is WriteBehindAt for a write that waits for nobody: its bytes go into the inode of a
// file that nobody else knows, or on their way behind. taken is false, and nothing has been
// written, when it might have to wait, or to report an error. If outcome is not nil the write has
// been sent and may not be left to itself after all: outcome waits until it is made, and returns
// what WriteBehindAt would.
func (f *File) WriteNow(p []byte, off int64) (taken bool, outcome func(context.Context) error) {
	end := off + int64(len(p))
	if f.neverBehind() || len(p) == 0 || len(p) > dfs.FrameSize || checkSpan(off, int64(len(p))) != nil || f.useFor("write", true) != nil {
		return false, nil
	}
	index := off / f.chunkSize
	f.mu.Lock()
	inline, w := f.inline, f.writerLocked(index)
	f.mu.Unlock()
	if inline && end > dfs.InlineMax || !inline && (w == nil || (end-1)/f.chunkSize != index || f.c.behind.dueToAsk(f.openInode)) {
		return false, nil
	}
	u, err := f.underLocks(never)
	if err != nil {
		return false, nil
	}
	defer u.end(nil)
	if u.alive != nil { // a write under locks has to end with the session
		return false, nil
	}
	f.wantsBehind.Store(true)
	f.outdated()
	defer f.outdated()
	f.c.contents.Writing(f.inode, f.file, off)
	if inline {
		if _, ok := f.c.names.writeInline(never, f.file, off, false, p); !ok {
			return false, nil
		}
	} else {
		fl, err := f.sendBehind(never, w, part{index: index, off: off - index*f.chunkSize, dst: p}, f.c.ctx)
		switch {
		case err != nil || fl == nil:
			return false, nil
		case fl.awaited:
			f.c.contents.Drop(f.inode)
			return true, func(ctx context.Context) error { return pathErr("write", f.name, f.failed(ctx, fl.outcome(ctx))) }
		}
	}
	f.c.contents.Wrote(f.inode, f.file, off, p)
	return true, nil
}
