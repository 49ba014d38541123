package files

import (
	"context"
	"time"

	"dfs/client/internal/pending"
)

// With several masters, the close of a new small file returns once they have logged its bytes
// (docs/design/intents.md). The write to the chunk and the record of the length follow in the
// background. If either fails, the leader commits the bytes instead.

// recordWitnessed is RecordAsync for such a close. A further close of the file joins the first.
func (f *File) recordWitnessed(ctx context.Context, modifiedAt func() time.Time, recorded func()) (ok bool, err error) {
	f.mu.Lock()
	c := f.witnessed
	// A change counts itself before it looks for a witnessed close, so one of the two sees the
	// other.
	if w := f.whole; c == nil && w != nil && w.changes == f.changes && f.changing.Load() == 0 {
		if c = w.BeginWitnessedClose(); c != nil {
			f.witnessed = c
			f.t.Tasks.Go(func() { f.finishWitnessed(c, modifiedAt) })
		}
	}
	f.mu.Unlock()
	if c == nil {
		return false, nil
	}
	defer c.Then(recorded)
	return true, c.Await(ctx)
}

// witnessedClose returns the close that any change of the file's bytes must wait for, or nil.
func (in *inode) witnessedClose() *pending.WitnessedClose {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.witnessed
}

// finishWitnessed runs the rest of a close, until the file no longer waits for its first bytes.
func (f *File) finishWitnessed(c *pending.WitnessedClose, modifiedAt func() time.Time) {
	record := func() error {
		ctx, cancel := f.t.Tasks.Op(f.t.Tasks.Life)
		defer cancel()
		return f.record(ctx, modifiedAt)
	}
	var err error
	if written := c.Written(); !written || record() != nil || !c.Recorded() {
		err = c.Store()
		if !written {
			f.forgetWrites(f.t.Tasks.Life)
		}
		f.pending.Finalized()
		f.t.Forget(f.id)
		f.t.Tree.Drop(f.id)
		if err == nil {
			_ = record() // Only the modification time is left, and the handle's close tries again.
		}
	}
	f.mu.Lock()
	for _, k := range f.chunks { // The leader may have replaced the chunk, and fences no writer for that.
		k.usable, k.paused = false, false
	}
	f.witnessed, f.tail = nil, -1
	f.mu.Unlock()
	c.Finish(err)
}
