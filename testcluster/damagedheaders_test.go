package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of chunks whose replicas are all damaged, mostly in record headers.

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

// Only the headers tell the state of a snapshot once the chunk has changed. Repair used to need all
// of them in one log, so the chunk stayed corrupt.
func TestHeadersDamagedBelowASnapshot(t *testing.T) {
	const overwritten = 200 * shortLineBytes
	for name, tc := range map[string]struct {
		lines              []int // one for each replica
		inFile, inSnapshot []int // the blocks that are lost
		problems           []string
	}{
		"different headers":          {lines: []int{50, 150, 250}},
		"one header of the file":     {lines: []int{420, 420, 420}, inFile: []int{10}, problems: []string{"corrupt /d/f"}},
		"one header of the snapshot": {lines: []int{100, 100, 100}, inSnapshot: []int{2}, problems: []string{"missing /d/.snapshot/s/f"}},
	} {
		t.Run(name, func(t *testing.T) {
			withDirD(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client) {
				f := chunked(ctx, t, c, "/d/f", nil)
				before := addShortLines(ctx, t, f, nil)
				check(t, f.Close())
				takeOfD(ctx, t, c, "s")
				f, err := c.OpenFile(ctx, "/d/f", os.O_RDWR, 0)
				check(t, err)
				lines := addShortLines(ctx, t, f, before)
				present := patched(lines, 0, pattern(overwritten, 1))
				check(t, errors.Join(second(f.WriteAt(present[:overwritten], 0)), f.Close()))
				flipLines(t, cl, lines, inLineHeader, tc.lines...)
				for _, path := range []string{"/d/.snapshot/s/f", "/d/f"} {
					_, _ = cl.dial(ctx, t).ReadFile(ctx, path) // This finds the damage.
				}
				awaitIdle(t, c, time.Minute)
				wantProblems(ctx, t, c, "/", tc.problems...)
				wantLostBlocks(ctx, t, cl, "/d/f", present, tc.inFile...)
				wantLostBlocks(ctx, t, cl, "/d/.snapshot/s/f", before, tc.inSnapshot...)
			})
		})
	}
}

// wantLostBlocks checks that the reads of some blocks of a file fail, and that the others are
// right.
func wantLostBlocks(ctx context.Context, t *testing.T, cl *Cluster, path string, content []byte, want ...int) {
	t.Helper()
	f, err := cl.dial(ctx, t).Open(ctx, path)
	check(t, err)
	defer f.Close()
	var lost []int
	for off := 0; off < len(content); off += dfs.BlockSize {
		got := make([]byte, min(dfs.BlockSize, len(content)-off))
		if _, err := f.ReadAt(got, int64(off)); err != nil {
			lost = append(lost, off/dfs.BlockSize)
		} else if !bytes.Equal(got, content[off:][:len(got)]) {
			t.Fatalf("%s has wrong bytes at %d", path, off)
		}
	}
	if !slices.Equal(lost, want) {
		t.Errorf("%s has lost the blocks %v, want %v", path, lost, want)
	}
}

// withChangedChunk runs a scenario on a file whose first blocks were overwritten after a snapshot.
// old has the bytes of that snapshot.
func withChangedChunk(t *testing.T, servers int, scenario func(w *codedCluster, f, old *codedFile, l chunkLayout)) {
	withCodedCluster(t, Config{Chunkservers: servers, Certificates: true}, func(w *codedCluster) {
		f := w.create(100_000)
		w.must(w.overwrite(f, 50_000))
		w.must(second(w.c.CreateSnapshot(w.ctx, f.dir, "s")))
		old := &codedFile{path: f.dir + "/.snapshot/s/f", want: f.want}
		w.must(w.overwrite(f, 0))
		scenario(w, f, old, w.layout(f))
	})
}

// damageHeader flips a bit in the header of the write that begins at off.
func (w *codedCluster) damageHeader(f *codedFile, l chunkLayout, replica, off int) {
	w.must(w.disk(l.servers[replica]).Corrupt(logFile(l.log), func(b []byte) { b[bytes.Index(b, f.want[off:][:64])-40] ^= 1 }))
}

// The first replica has a bad block that only the snapshot needs. It used to give the block up,
// because the others could not find it behind their damaged headers, and then replaced those.
func TestRepairFindsBlockBehindDamagedHeaders(t *testing.T) {
	withChangedChunk(t, 3, func(w *codedCluster, f, old *codedFile, l chunkLayout) {
		w.damage(old, l, 0, 0)
		w.damageHeader(old, l, 1, 50_000)
		w.damageHeader(old, l, 2, 50_000)
		w.setFault(func(_ context.Context, method string, _ int) rpc.Fault {
			return rpc.Fault{DropRequest: method == "ReadHeaders"}
		})
		if _, err := w.c.ReadFile(w.ctx, old.path); err == nil {
			w.t.Fatal("the snapshot has no damage")
		}
		time.Sleep(time.Minute) // Repair must give up nothing while an answer is missing.
		w.setFault(nil)
		w.settle()
		w.verify(old.path, old.want)
	})
}

// A bad block rules out a repair in place, so the drain needs a salvage.
func TestDrainOfReplicasWithDamagedHeaders(t *testing.T) {
	suite.Long(t)
	withChangedChunk(t, 6, func(w *codedCluster, f, old *codedFile, l chunkLayout) {
		for i, off := range []int{0, 50_000, 50_000} {
			w.damageHeader(old, l, i, off)
			w.damage(f, l, i, badBlock)
		}
		for i := range 3 {
			w.drainMember(f, l, i)
		}
		w.wantLost(f, badBlock)
		w.must(w.overwrite(f, badBlock))
		w.await("whole replicas", w.checkRepaired)
		w.verify(f.path, f.want)
		file, err := w.c.Open(w.ctx, old.path)
		w.must(err)
		defer file.Close()
		got := make([]byte, badBlock)
		if _, err := file.ReadAt(got, 0); err != nil || !bytes.Equal(got, old.want[:badBlock]) {
			w.t.Errorf("the drains have lost the first blocks of the snapshot: %v", err)
		}
	})
}
