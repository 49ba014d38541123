package main

import (
	"slices"
	"testing"

	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The partial file of a dead run stays if its lock cannot be tested, or if it is the source.
func TestSyncKeepsPartialFilesInDoubt(t *testing.T) {
	r := newRig(t)
	refuse := func(ops ...string) {
		r.hook = func(op, _ string) error {
			if slices.Contains(ops, op) {
				return dfserr.ErrInvalid
			}
			return nil
		}
	}
	data := bytesOf(dfs.MiB)
	r.placeAll("/s/", "/d/", "/other/g")
	r.place("/s/f", data, recordedAt)
	refuse("Rename", "Remove")
	r.expect("sync -p /s /d", 1, "cannot remove this incomplete copy")
	names := r.names()
	partial := names[slices.IndexFunc(names, transfer.IsTemporary)]

	refuse("GetLock")
	r.expect("sync /other /d", 0, "Copied 1 file")
	r.wantContent(partial, data)
	refuse()
	r.expect("sync "+partial+" /d/f", 0, "Copied 1 file")
	r.wantContent(partial, data)
	r.expect("sync /other /d", 0, "removed this incomplete copy")
}
