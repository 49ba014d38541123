package files

import (
	"context"
	"time"
)

// RecordAsync is Record for a close that does not wait for the replicas, because it is asynchronous
// or witnessed. It does nothing and returns false if the close must wait: the file is not new and
// private, is locked, or has already failed. Otherwise it records the length after the writes in
// flight, in the background if there are any, and then calls recorded.
func (f *File) RecordAsync(ctx context.Context, modifiedAt func() time.Time, recorded func()) (ok bool, err error) {
	if !f.isWriter() || !f.Locks.None() || f.Failure() != nil {
		return false, nil
	}
	c, ok := f.pending.BeginClose()
	if !ok {
		return f.recordWitnessed(ctx, modifiedAt, recorded)
	}
	if c == nil {
		defer recorded()
		return true, f.record(ctx, modifiedAt)
	}
	f.t.Tasks.Go(func() {
		defer recorded()
		err := c.Wait(f.t.Tasks.Life) // each write has its own timeout
		if err == nil {
			ctx, cancel := f.t.Tasks.Op(f.t.Tasks.Life)
			defer cancel()
			err = f.record(ctx, modifiedAt)
		}
		c.Finish(err)
	})
	return true, nil
}
