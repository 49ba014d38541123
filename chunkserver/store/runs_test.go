package store

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

const lineBytes = 100

// appendLines appends and commits n lines, each by a new writer, and returns data with them.
func appendLines(t testing.TB, r *Replica, data []byte, n int) []byte {
	t.Helper()
	st := state(t, r)
	for i := range dfs.Seq(n) {
		m := write(int64(len(data)), fill(byte(len(data)/lineBytes), lineBytes))
		m.Version, m.Seq, m.Writer, m.Request = st.Version, st.LastSeq+1+i, uint64(len(data)+1), 1
		must(t, r.Append(m))
		must(t, r.SetCommitted(m.Seq))
		data = append(data, m.Data[0]...)
	}
	return data
}

// withLines returns a replica of n lines on a new disk.
func withLines(t *testing.T, fsys vfs.FS, opts Options, n int) (*Replica, []byte) {
	t.Helper()
	r, err := openStore(t, formatted(t, fsys), opts).Create(testChunk, 1)
	must(t, err)
	return r, appendLines(t, r, nil, n)
}

// A growing log was rewritten after every 8,192 lines, so a line cost more the longer the file was.
func TestLineCostsTheSameInALongFile(t *testing.T) {
	const linesPerStep = 20_000
	size := 60 * dfs.MiB
	if testing.Short() {
		size /= 10
	}
	in, opts := vfstest.NewInject(vfstest.NewMem()), testOptions()
	opts.NoCompaction = false
	r, data := withLines(t, in, opts, 0)
	most := 0
	for len(data) < size {
		in.Record()
		data = appendLines(t, r, data, linesPerStep)
		reclaimAll(r.s)
		reclaimAll(r.s)
		extents := r.open.x.extents.count
		r.closeUnused()
		written := 0
		for _, op := range in.Log() {
			if op.Kind == vfstest.OpWrite {
				written += op.Len
			}
		}
		if most = max(most, written/linesPerStep); most > 250 || extents > len(data)/(16*dfs.KiB) {
			t.Fatalf("at %d bytes, a line costs %d bytes, and the index has %d extents", len(data), most, extents)
		}
	}
	t.Logf("a line costs up to %d bytes", most)
	if !bytes.Equal(readAll(t, r), data) {
		t.Error("the chunk has other bytes")
	}
}

// The scan of a long log keeps no list of its records, and gives the same results as that of a
// short one.
func TestLongHistory(t *testing.T) {
	fsys := vfstest.NewCrashable()
	r, data := withLines(t, fsys, testOptions(), maxKeptRecords+100)
	snapshot := slices.Clone(data)
	must(t, r.SetVersion(10, 5))
	kept := state(t, r).LastSeq
	next(t, r, write(int64(len(data)), fill(1, lineBytes)))
	must(t, r.DropAfter(kept))
	data = appendLines(t, r, data, 100)
	must(t, r.Sync())
	synced := len(data)
	data = appendLines(t, r, data, 500)
	if h, err := r.open.log.history(fileHeaderSize, r.open.x.end, nil); err != nil || len(h.records) > 0 {
		t.Errorf("a history keeps %d records: %v", len(h.records), err)
	}
	r.s.Kill()
	r = replica(t, openStore(t, fsys, testOptions()), testChunk)
	if st := state(t, r); int(st.Synced) != synced/lineBytes || int(st.Length) != len(data) {
		t.Errorf("after a kill the state is %+v", st)
	}
	r.s.Kill()
	for seed := range uint64(2) {
		r := replica(t, openStore(t, fsys.Crash(rand.New(rand.NewPCG(seed, 0))), testOptions()), testChunk)
		got := readAll(t, r)
		if len(got) < synced || !bytes.HasPrefix(data, got) {
			t.Fatalf("seed %d: the log has %d other bytes after a crash", seed, len(got))
		}
		wantAsOf(t, r, 5, snapshot)
		compactAll(t, r)
		if wantAsOf(t, r, 5, snapshot); !bytes.Equal(readAll(t, r), got) {
			t.Errorf("seed %d: a compaction has changed the chunk", seed)
		}
	}
}

func TestPlanOfRuns(t *testing.T) {
	r, data := withLines(t, vfstest.NewMem(), testOptions(), 3*MaxPlanExtents)
	for off := int64(37); off < int64(len(data)); {
		plan, err := r.Plan(off, dfs.FrameSize)
		must(t, err)
		end := off + plan.Len
		for _, e := range plan.Extents {
			b := make([]byte, e.Stop-e.Start)
			must(t, readFull(r.open.log.f, b, e.LogOff))
			if e.Off != off || !bytes.Equal(b, data[e.Start:e.Stop]) || !slices.Equal(e.CRCs, dfs.BlockCRCs(e.Start, b)) {
				t.Fatalf("at %d the plan has %+v", off, e)
			}
			off = e.End
		}
		if off != end || plan.Len == 0 || len(plan.Extents) > MaxPlanExtents {
			t.Fatalf("a plan up to %d has %d extents up to %d", end, len(plan.Extents), off)
		}
	}
}

// Damage in a run affects only its own line, and a repair fetches only that line.
func TestDamagedRun(t *testing.T) {
	const line = 100
	for name, at := range map[string]int64{"magic": 0, "header": 60, "checksum": recordHeaderSize, "payload": recordHeaderSize + 50} {
		t.Run(name, func(t *testing.T) {
			fsys := vfstest.NewMem()
			r, data := withLines(t, fsys, testOptions(), line)
			at += r.open.x.end
			data = appendLines(t, r, data, 200)
			r.closeUnused() // The footer must have the runs, or a scan would find the damage.
			f, err := fsys.OpenFile(chunkFile(testChunk), os.O_RDWR, 0)
			must(t, err)
			must(t, writeAt(f, []byte("bad"), at))
			must(t, f.Close())
			if from := int64(line+1) * lineBytes; !bytes.Equal(readRange(t, r, from, 5000), data[from:from+5000]) {
				t.Error("the lines after the damage have other bytes")
			}
			_, err = r.ReadAt(line*lineBytes-500, 1000)
			wantErr(t, err, dfserr.ErrCorrupt)
			var fetched int64
			must(t, r.Repair(context.Background(), func(_ dfs.Index, off, n int64) ([]byte, error) {
				fetched += n
				return data[off : off+n], nil
			}))
			if !bytes.Equal(readAll(t, r), data) || fetched != lineBytes {
				t.Errorf("the chunk has other bytes, or the repair has fetched too many: %d", fetched)
			}
		})
	}
}

// Each open of a file is a new writer, and their table took twice as much space as a small file.
// All forms of the table say the same, and copies have the form that earlier releases read.
func TestLongTableOfWriters(t *testing.T) {
	const writers = 200
	r, data := withLines(t, vfstest.NewMem(), testOptions(), writers)
	known := func(when string, r *Replica) {
		t.Helper()
		r.closeUnused()
		for i := range int64(writers) {
			if off, seq, found, err := r.LookupRequest(uint64(i*lineBytes+1), 1); !found || off != i*lineBytes || seq != dfs.Seq(i+1) {
				t.Fatalf("%s, writer %d has offset %d and seq %d: %v", when, i, off, seq, err)
			}
		}
		if !r.open.footer {
			t.Errorf("%s, the footer was not used", when)
		}
	}
	known("before the compaction", r)
	if layout := r.disk.layout; layout != filesLayout {
		t.Errorf("a footer has raised the layout to %d", layout)
	}
	compactAll(t, r)
	known("after the compaction", r)
	copied, err := copyLog(t, r, openStore(t, formatted(t, vfstest.NewMem()), testOptions()), 0, true)
	must(t, err)
	known("in a copy", copied)
	for _, r := range []*Replica{r, copied} {
		if extra := r.DiskBytes() - int64(len(data)); extra > 20*writers || r.disk.layout != shortTablesLayout {
			t.Errorf("the log has %d bytes besides its data, and the disk layout %d", extra, r.disk.layout)
		}
	}
	if lr, err := r.LogReader(0, true); err != nil || len(lr.src.base) < 44*writers || lr.Close() != nil {
		t.Errorf("a stream has a short table: %v", err)
	}
	appendLines(t, r, data, 1)
	if known("after another write", r); r.Lacks(uint64(len(data)+1), 1) {
		t.Error("the last writer is forgotten")
	}
}

// A snapshot retains only the lines before it, although the next ones continue them in the log.
func TestRunEndsAtASnapshot(t *testing.T) {
	const lines = 100
	r, data := withLines(t, vfstest.NewMem(), testOptions(), 0)
	must(t, r.SetVersion(2, 5)) // Between the lines, the pin's record would end the run anyway.
	data = appendLines(t, r, data, lines)
	must(t, r.SetVersion(10, 5))
	data = appendLines(t, r, data, lines)
	next(t, r, write(0, fill(1, len(data))))
	if got := r.open.x.retained; got != lines*lineBytes {
		t.Errorf("%d bytes count as retained, want %d", got, lines*lineBytes)
	}
}

// A read takes the bounds of a run on trust, so a footer with impossible ones must be refused.
func TestFooterWithAnImpossibleRun(t *testing.T) {
	const pos, end = dfs.MiB, 2 * dfs.MiB
	for name, tc := range map[string]struct {
		pos, runEnd int64
		valid       bool
	}{
		"longest":        {pos, pos + maxRun, true},
		"too long":       {pos, pos + maxRun + 1, false},
		"backwards":      {pos, pos - 1, false},
		"beyond the log": {end - dfs.KiB, end + 1, false},
	} {
		x := newIndex(&fileHeader{cluster: 1, chunk: 2, created: 3})
		x.length = lineBytes
		x.extents.insert(extent{end: lineBytes, recEnd: lineBytes, pos: tc.pos, runEnd: tc.runEnd})
		payload, _ := x.encodeFooter()
		if _, err := decodeFooter(payload, &trailer{end: end}, nil); (err == nil) != tc.valid {
			t.Errorf("%s: decodeFooter returns %v", name, err)
		}
	}
}
