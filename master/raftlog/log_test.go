package raftlog

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func mustLog(t testing.TB, fsys vfs.FS, segmentBytes int64) *segmentLog {
	t.Helper()
	l, err := openLog(fsys, "", segmentBytes, newLatch(hclog.NewNullLogger()), hclog.NewNullLogger())
	must(t, err)
	return l
}

func entry(index uint64, size int) *raft.Log {
	return &raft.Log{
		Index: index, Term: index / 3, Type: raft.LogType(index % 3), Data: bytes.Repeat([]byte{byte(index)}, size),
		AppendedAt: time.Unix(0, int64(index)+1), Extensions: bytes.Repeat([]byte{7}, int(index%5)),
	}
}

// TestLogModel runs random appends, truncations at both ends and reopenings, and compares the log
// with a slice.
func TestLogModel(t *testing.T) {
	for seed := range suite.SeedRange(t, 20) {
		rng := rand.New(rand.NewPCG(seed, 3))
		fsys := vfstest.NewMem()
		l := mustLog(t, fsys, 500)
		var model []*raft.Log // from first to last
		next := uint64(1)
		for range 150 {
			switch rng.IntN(10) {
			case 0: // cut the tail
				if len(model) > 1 {
					from := model[0].Index + 1 + uint64(rng.IntN(len(model)-1))
					must(t, l.DeleteRange(from, model[len(model)-1].Index))
					model = model[:from-model[0].Index]
					next = from
				}
			case 1: // drop the head; whole files only
				if len(model) > 1 {
					to := model[0].Index + uint64(rng.IntN(len(model)-1))
					must(t, l.DeleteRange(model[0].Index, to))
					first, _ := l.FirstIndex()
					if first > to+1 {
						t.Fatalf("seed %d: dropped up to %d, asked for %d", seed, first-1, to)
					}
					model = model[first-model[0].Index:]
				}
			case 2: // everything goes, and the log begins elsewhere
				if len(model) > 0 && rng.IntN(3) == 0 {
					must(t, l.DeleteRange(model[0].Index, model[len(model)-1].Index))
					model = nil
					next += uint64(rng.IntN(100))
				}
			case 3:
				must(t, l.close())
				l = mustLog(t, fsys, 500)
			default:
				var batch []*raft.Log
				for range 1 + rng.IntN(6) {
					batch = append(batch, entry(next, rng.IntN(200)))
					next++
				}
				must(t, l.StoreLogs(batch))
				model = append(model, batch...)
			}
			checkLog(t, l, model)
		}
		must(t, l.close())
	}
}

func checkLog(t *testing.T, l *segmentLog, model []*raft.Log) {
	t.Helper()
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	if len(model) == 0 {
		if first != 0 || last != 0 {
			t.Fatalf("empty log has entries %d to %d", first, last)
		}
		return
	}
	if first != model[0].Index || last != model[len(model)-1].Index {
		t.Fatalf("log has entries %d to %d, want %d to %d", first, last, model[0].Index, model[len(model)-1].Index)
	}
	for _, want := range model {
		var got raft.Log
		must(t, l.GetLog(want.Index, &got))
		if !sameLog(&got, want) {
			t.Fatalf("entry %d: %+v, want %+v", want.Index, got, want)
		}
	}
	for _, index := range []uint64{first - 1, last + 1} {
		if err := l.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Fatalf("entry %d: %v", index, err)
		}
	}
}

func sameLog(a, b *raft.Log) bool {
	return a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && bytes.Equal(a.Data, b.Data) &&
		bytes.Equal(a.Extensions, b.Extensions) && a.AppendedAt.Equal(b.AppendedAt)
}

// TestLogKeepsEveryField fails when the library gains a field that the format does not hold.
func TestLogKeepsEveryField(t *testing.T) {
	if n := reflect.TypeFor[raft.Log]().NumField(); n != 6 {
		t.Fatalf("raft.Log has %d fields, the format holds 6", n)
	}
}

func TestLogRefusesGaps(t *testing.T) {
	l := mustLog(t, vfstest.NewMem(), 1000)
	defer l.close()
	must(t, l.StoreLog(entry(5, 1)))
	for _, batch := range [][]*raft.Log{{entry(7, 1)}, {entry(5, 1)}, {entry(6, 1), entry(8, 1)}, {entry(0, 1)}} {
		if err := l.StoreLogs(batch); !errors.Is(err, dfserr.ErrInvalid) {
			t.Fatalf("entry %d after 5: %v", batch[0].Index, err)
		}
	}
	if err := l.StoreLog(entry(6, maxBody)); !errors.Is(err, dfserr.ErrTooBig) {
		t.Fatal(err)
	}
	must(t, l.StoreLog(entry(6, 1)))
	if err := l.latch.err(); err != nil {
		t.Fatal(err)
	}
}

// TestTornTailAndCorruptionAreToldApart damages each byte of a log of three appends: in the last
// one it is a torn tail, before it corruption.
func TestTornTailAndCorruptionAreToldApart(t *testing.T) {
	suite.NoRace(t)
	fsys := vfstest.NewMem()
	l := mustLog(t, fsys, 1<<20)
	must(t, l.StoreLogs([]*raft.Log{entry(1, 30), entry(2, 30)}))
	must(t, l.StoreLogs([]*raft.Log{entry(3, 30)}))
	lastAppend := l.segments[0].end
	must(t, l.StoreLogs([]*raft.Log{entry(4, 30), entry(5, 30)}))
	size := l.segments[0].end
	fifth := int64(l.segments[0].locs[4].off)
	must(t, l.close())
	name := path.Join("log", segmentName(1))
	whole, err := readSmall(fsys, name, 1<<20)
	must(t, err)
	reopen := func(content []byte) (*segmentLog, error) {
		damaged := vfstest.NewMem()
		must(t, damaged.Mkdir("log", 0o700))
		must(t, writeDurable(damaged, "log", segmentName(1), content))
		return openLog(damaged, "", 1<<20, newLatch(hclog.NewNullLogger()), hclog.NewNullLogger())
	}
	for at := range size {
		b := bytes.Clone(whole)
		b[at] ^= 0x40
		l, err := reopen(b)
		if at < lastAppend {
			if !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrFormat) {
				t.Fatalf("flip at %d of %d: %v", at, size, err)
			}
			continue
		}
		must(t, err)
		want := uint64(3)
		if at >= fifth {
			want = 4
		}
		if last, _ := l.LastIndex(); last != want {
			t.Fatalf("flip at %d: the log ends at %d, want %d", at, last, want)
		}
		must(t, l.StoreLog(entry(want+1, 10)))
		must(t, l.close())
	}
	for cut := range size {
		l, err := reopen(whole[:cut])
		must(t, err) // a file that ends early is what a torn first append leaves
		last, _ := l.LastIndex()
		must(t, l.close())
		if last > 5 || cut >= lastAppend && last < 3 {
			t.Fatalf("cut at %d: the log ends at %d", cut, last)
		}
	}
	// Garbage after the end, as preallocation or another file's blocks leave it.
	l, err = reopen(append(bytes.Clone(whole), bytes.Repeat([]byte{0xA5}, 3000)...))
	must(t, err)
	if last, _ := l.LastIndex(); last != 5 {
		t.Fatalf("the log ends at %d", last)
	}
	must(t, l.close())
}

// TestBitRotWhileRunning: an entry goes bad under an open log.
func TestBitRotWhileRunning(t *testing.T) {
	fsys := vfstest.NewMem()
	l := mustLog(t, fsys, 1<<20)
	defer l.close()
	must(t, l.StoreLogs([]*raft.Log{entry(1, 30), entry(2, 30), entry(3, 30)}))
	at := l.segments[0].locs[1].off + recordHeadSize + bodyHeadSize + 3
	must(t, fsys.Corrupt(path.Join("log", segmentName(1)), func(b []byte) { b[at] ^= 1 }))
	var got raft.Log
	must(t, l.GetLog(1, &got))
	must(t, l.GetLog(2, &got))
	if got.Type != raft.LogNoop || got.Data != nil {
		t.Fatalf("a damaged entry gave %+v", got)
	}
	if err := l.latch.err(); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Fatalf("latch: %v", err)
	}
	if err := l.StoreLog(entry(4, 1)); err == nil {
		t.Fatal("stored behind the latch")
	}
}

// TestOneAppendIsOneWriteAndOneSync pins the order of disk operations. The first append
// preallocates the segment to its end, the second fits into that space, and the third does not.
func TestOneAppendIsOneWriteAndOneSync(t *testing.T) {
	disk := vfstest.NewInject(vfstest.NewMem())
	l := mustLog(t, disk, 250)
	defer l.close()
	disk.Record()
	must(t, l.StoreLogs([]*raft.Log{entry(1, 10), entry(2, 10)}))
	must(t, l.StoreLogs([]*raft.Log{entry(3, 10)}))
	must(t, l.StoreLogs([]*raft.Log{entry(4, 10)}))
	must(t, l.StoreLogs([]*raft.Log{entry(5, 10)}))
	must(t, l.DeleteRange(1, 4))
	must(t, l.DeleteRange(5, 5))
	want := []string{
		"create log/seg-00000000000000000001.log",
		"write log/seg-00000000000000000001.log off=0 len=24",
		"sync log/seg-00000000000000000001.log",
		"syncdir log",
		"write log/seg-00000000000000000001.log off=24 len=226",
		"sync log/seg-00000000000000000001.log",
		"write log/seg-00000000000000000001.log off=153 len=66",
		"sync log/seg-00000000000000000001.log",
		"write log/seg-00000000000000000001.log off=219 len=67",
		"sync log/seg-00000000000000000001.log",
		"create log/seg-00000000000000000005.log",
		"write log/seg-00000000000000000005.log off=0 len=24",
		"sync log/seg-00000000000000000005.log",
		"syncdir log",
		"write log/seg-00000000000000000005.log off=24 len=226",
		"sync log/seg-00000000000000000005.log",
		"remove log/seg-00000000000000000001.log",
		"syncdir log",
		"remove log/seg-00000000000000000005.log",
		"syncdir log",
	}
	var got []string
	for _, op := range disk.Log() {
		if op.Kind.Mutates() {
			got = append(got, op.String())
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("operations:\n%v\nwant:\n%v", got, want)
	}
}

func TestGoldenBytes(t *testing.T) {
	rec, chain := appendRecord(nil, &raft.Log{
		Index: 7, Term: 2, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1, 0),
	}, 5, 100, 90, 0x01020304)
	for _, c := range []struct {
		name string
		got  []byte
		want string
	}{
		{"envelope", seal([]byte("payload")), "df5e0100d8431e1f7061796c6f6164"},
		{"segment head", encodeSegmentHead(5, 0x01020304), "646673726c6f673100000000000000050102030403f80154"},
		{"record", rec, "df5a106e0000001a0000000000000007000000000000005aa5eb451f966d1b97000000000000000002000000003b9aca00000000017864617461"},
		{"chain", []byte(fmt.Sprintf("%08x", chain)), "3936366431623937"},
		{"stable", encodeStable(map[string][]byte{"b": {1}, "a": nil}), "646673727374623100000002000000016100000000000000016200000001014c26d375"},
		{
			"snapshot record", record{index: 9, term: 3, state: 8, confIndex: 1, conf: []byte("conf"), received: true, size: 77}.encode(),
			"64667372736e70310000000000000009000000000000000300000000000000080000000000000001000000000000004d0100000004636f6e662f908288",
		},
		{"checkpoint head", encodeCkptHead(9, 77, 0xCAFE), "64667372636b70310000000000000009000000000000004d0000cafe4a3f5250"},
	} {
		if got := hex.EncodeToString(c.got); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func FuzzScanSegment(f *testing.F) {
	fsys := vfstest.NewMem()
	l := mustLog(f, fsys, 1<<20)
	must(f, l.StoreLogs([]*raft.Log{entry(1, 3), entry(2, 0)}))
	must(f, l.StoreLogs([]*raft.Log{entry(3, 9)}))
	must(f, l.close())
	b, err := readSmall(fsys, path.Join("log", segmentName(1)), 1<<20)
	must(f, err)
	f.Add(b, true)
	f.Add(b[:60], false)
	f.Fuzz(func(t *testing.T, b []byte, newest bool) {
		file := vfstest.NewMem()
		must(t, writeDurable(file, "", "f", b))
		h, err := file.OpenFile("f", 2, 0)
		must(t, err)
		defer h.Close()
		seg, _, err := scanSegment(h, "f", 1, newest)
		if err != nil && !errors.Is(err, dfserr.ErrCorrupt) {
			t.Fatal(err)
		}
		if seg == nil {
			return
		}
		for i := range seg.locs {
			if err := seg.read(seg.first+uint64(i), new(raft.Log)); err != nil {
				t.Logf("entry %d: %v", i, err) // an invalid body with a valid checksum
			}
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(seal([]byte("x")))
	f.Add(encodeStable(map[string][]byte{"CurrentTerm": {0, 0, 0, 0, 0, 0, 0, 1}}))
	f.Add(record{index: 9, conf: []byte("c")}.encode())
	f.Add(encodeCkptHead(1, 2, 3))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := unseal(1, b); err == nil && !bytes.Equal(seal(p), b) && b[3] == 0 {
			t.Fatal("unseal accepted what seal does not make")
		}
		if v, err := decodeStable(b); err == nil && !bytes.Equal(encodeStable(v), b) {
			t.Log("stable file in another order")
		}
		if r, err := decodeRecord(b); err == nil && !bytes.Equal(r.encode(), b) {
			t.Fatal("record")
		}
		_, _, _ = decodeCkptHead(b, 1)
		// Skip checkConfiguration: the library's decoder, which our CRC protects, trusts lengths.
	})
}
