package client

import (
	"cmp"
	"context"
	"time"

	"dfs/client/masters"
)

// This file holds the two halves of a mount's close under Config.AsyncClose. The kernel announces
// each close of a descriptor, and later the release of the open file.

// RecordAsync is Record, except that with Config.AsyncClose it does not wait for a new file that no
// other client knows.
func (f *File) RecordAsync(ctx context.Context, modifiedAt func() time.Time) error {
	if err := f.use("close"); err != nil {
		return err
	}
	if ok, err := f.open.RecordAsync(ctx, modifiedAt, func() {}); ok {
		return pathErr("close", f.name, err)
	}
	return f.Record(ctx, modifiedAt)
}

// CloseAsync is RecordAsync followed by Close. The File stays open until its length is recorded,
// which may be after CloseAsync has returned. CloseAsync calls closed once the File is closed.
func (f *File) CloseAsync(ctx context.Context, modifiedAt func() time.Time, closed func()) error {
	if f.use("close") == nil && len(f.bufferedWriters()) == 0 {
		ok, err := f.open.RecordAsync(ctx, modifiedAt, func() {
			defer closed()
			last := f.WithContext(f.c.tasks.Life)
			_ = last.unlocked(last.close(masters.Replicated, nil)) // it could only repeat the error of the record
		})
		if ok {
			return pathErr("close", f.name, err)
		}
	}
	defer closed()
	return cmp.Or(f.Record(ctx, modifiedAt), f.WithContext(ctx).Close())
}
