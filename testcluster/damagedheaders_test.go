package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/vfs/vfstest"
)

// Tests of a file of short lines whose three replicas are each damaged at another line.

const (
	shortLineBytes = 100
	// These are the positions of a byte of a line's record, relative to the line.
	inLineHeader, inLinePayload = -40, 20
)

// addShortLines appends 300 lines to a file that has content, and returns the new content.
func addShortLines(ctx context.Context, t *testing.T, f *client.File, content []byte) []byte {
	t.Helper()
	for range 300 {
		off := len(content)
		content = fmt.Appendf(content, "%09d %089d\n", off/shortLineBytes, 0)
		check(t, second(f.WriteAt(content[off:], int64(off))))
		check(t, f.Sync(ctx))
	}
	return content
}

// flipLines flips a bit in the record of one line on each server.
func flipLines(t *testing.T, cl *Cluster, content []byte, shift int, lines ...int) {
	t.Helper()
	time.Sleep(time.Second)
	for server, line := range lines {
		disk := cl.Disk(server).(*vfstest.Mem)
		check(t, disk.Corrupt(replicaFiles(t, disk)[0], func(b []byte) {
			b[bytes.Index(b, content[line*shortLineBytes:][:shortLineBytes])+shift] ^= 1
		}))
	}
}

// The damaged lines share a block. Repair used to ask for the whole block, which no replica has,
// and gave it up if only a snapshot needed it.
func TestLinesOfOneBlockDamaged(t *testing.T) {
	for _, tc := range []struct {
		name                  string
		shift                 int
		snapshot, overwritten bool
	}{
		{"headers", inLineHeader, false, false},
		{"payloads", inLinePayload, false, false},
		{"headers that a snapshot shares", inLineHeader, true, false},
		{"payloads that only a snapshot needs", inLinePayload, true, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
				f := chunked(ctx, t, c, "/d/f", nil)
				lines := addShortLines(ctx, t, f, nil)
				check(t, f.Close())
				path, present := "/d/f", lines
				if tc.snapshot {
					takeOfD(ctx, t, c, "s")
					path = "/d/.snapshot/s/f"
				}
				if tc.overwritten {
					present = pattern(len(lines), 1)
					write(ctx, t, c, "/d/f", present, true)
				}
				flipLines(t, cl, lines, tc.shift, 100, 101, 104)
				_, _ = cl.dial(ctx, t).ReadFile(ctx, path) // This finds the damage.
				if r := awaitIdle(t, c, 2*time.Minute); r.Corrupt > 0 {
					t.Fatal("the replicas are still corrupt")
				}
				wantProblems(ctx, t, c, "/")
				wantContent(ctx, t, cl.dial(ctx, t), path, lines)
				wantContent(ctx, t, cl.dial(ctx, t), "/d/f", present)
			})
		})
	}
}

// A log that has changed since a snapshot needs all its headers for a repair. The live file stays
// readable, and the remedies in docs/troubleshooting/unreadable-files.md work.
func TestHeadersDamagedBelowASnapshot(t *testing.T) {
	for _, remedy := range []string{"delete the snapshot", "replace the file"} {
		t.Run(remedy, func(t *testing.T) {
			withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
				f := chunked(ctx, t, c, "/d/f", nil)
				lines := addShortLines(ctx, t, f, nil)
				takeOfD(ctx, t, c, "s")
				lines = addShortLines(ctx, t, f, lines)
				check(t, f.Close())
				flipLines(t, cl, lines, inLineHeader, 50, 150, 250)
				if _, err := cl.dial(ctx, t).ReadFile(ctx, "/d/.snapshot/s/f"); err == nil {
					t.Error("the snapshot is readable, so the documentation is outdated")
				}
				awaitIdle(t, c, time.Minute)
				wantProblems(ctx, t, c, "/", "corrupt /d/f")
				wantContent(ctx, t, cl.dial(ctx, t), "/d/f", lines)
				if remedy == "replace the file" {
					write(ctx, t, c, "/d/copy", lines, true)
					check(t, c.Rename(ctx, "/d/copy", "/d/f"))
					awaitIdle(t, c, time.Minute)
					wantProblems(ctx, t, c, "/", "corrupt /d/.snapshot/s/f")
				}
				check(t, c.DeleteSnapshot(ctx, "/d", "s"))
				if r := awaitIdle(t, c, 15*time.Minute); r.Corrupt > 0 {
					t.Fatal("the replicas are still corrupt")
				}
				wantProblems(ctx, t, c, "/")
				wantContent(ctx, t, cl.dial(ctx, t), "/d/f", lines)
			})
		})
	}
}
