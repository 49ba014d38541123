package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// This file has the simulation's main clients, and the file that each of them owns.

// owned is a file that one client has for itself, with its model.
type owned struct {
	path  string
	model []byte
	f     *client.File
	moves int
}

// work is one client's operations.
func (s *sim) work(ctx context.Context, id int) {
	defer s.recoverFailed()
	rng := s.rng(uint64(id))
	c := s.client(ctx, fmt.Sprintf("client-%d", id))
	defer c.Close()
	open := func(path string) *client.File {
		f, err := c.OpenFile(ctx, path, os.O_RDWR, 0)
		s.must(err)
		return f
	}
	shared, cut, records, appended, extended := open("/shared"), open("/cut"), open("/records"), open("/appended"), open("/extended")
	own := &owned{path: fmt.Sprintf("/own-%d-0", id)}
	var err error
	own.f, err = c.CreateFile(ctx, own.path, os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	s.must(err)
	value := uint64(id+1) << 32
	seq := uint32(0)
	for range simOps {
		switch op := rng.IntN(16); {
		case op < 2:
			s.writeCells(rng, shared, s.cells, &value)
		case op < 5:
			s.readCells(rng, s.cells, shared.ReadAt)
		case op < 6:
			seq++
			s.append(ctx, record{uint32(id), seq}, 24+rng.IntN(5000), records.AppendRecord)
		case op < 7:
			seq++
			s.append(ctx, record{uint32(id), seq | 1<<31}, 24+rng.IntN(5000), appended.Append)
		case op < 8:
			s.writeCells(rng, cut, s.cut, &value)
		case op < 9:
			s.readCells(rng, s.cut, s.reader(ctx, rng, c, cut))
		case op < 10:
			s.truncateCells(ctx, rng, c, cut)
			s.readCells(rng, s.cut, s.reader(ctx, rng, c, cut))
		case op < 12:
			seq++
			s.ext.append(ctx, s, record{uint32(id), seq}, 24+rng.IntN(5000), extended)
			if rng.IntN(3) == 0 {
				s.ext.extend(ctx, s, rng, extended)
			}
		default:
			s.ownedOp(ctx, rng, c, own)
		}
		if rng.IntN(8) == 0 {
			time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
		}
	}
	s.readOwned(own, 0, int64(len(own.model))+10)
	for _, f := range []*client.File{shared, cut, records, appended, extended, own.f} {
		s.must(f.Close())
	}
	got, err := c.ReadFile(ctx, own.path)
	s.must(err)
	if !bytes.Equal(got, own.model) {
		s.t.Errorf("seed %d: %s: %s", s.seed, own.path, difference(got, own.model))
	}
}

func (s *sim) ownedOp(ctx context.Context, rng *rand.Rand, c *client.Client, o *owned) {
	const maxLen = 2*dfs.MiB + 512*dfs.KiB
	switch op := rng.IntN(10); {
	case op < 4:
		off := rng.Int64N(maxLen)
		if rng.IntN(2) == 0 {
			off = rng.Int64N(int64(len(o.model)) + 1)
		}
		data := pattern(1+rng.IntN(200_000), rng.Uint64())
		_, err := o.f.WriteAt(data, off)
		s.trace.note("wrote %s: %d bytes at %d", o.path, len(data), off)
		s.must(err)
		o.model = grown(o.model, int(off)+len(data))
		copy(o.model[off:], data)
	case op < 5:
		n := rng.IntN(maxLen)
		s.must(o.f.Truncate(ctx, int64(n)))
		s.trace.note("cut %s to %d", o.path, n)
		o.model = grown(o.model, n)[:n]
	case op < 6:
		data := pattern(1+rng.IntN(100_000), rng.Uint64())
		_, err := o.f.Append(ctx, data)
		s.trace.note("appended to %s: %d bytes", o.path, len(data))
		s.must(err)
		o.model = append(o.model, data...)
	case op < 7:
		s.trace.note("rename %s", o.path)
		o.moves++
		to := fmt.Sprintf("%s%d", o.path[:strings.LastIndexByte(o.path, '-')+1], o.moves)
		s.must(c.Rename(ctx, o.path, to))
		if _, err := c.Stat(ctx, o.path); err == nil {
			s.t.Errorf("seed %d: %s is still there after its rename", s.seed, o.path)
		}
		o.path = to
	case op < 8:
		// Write like a log. From the third time on, the append itself requests the sync.
		for range 1 + rng.IntN(6) {
			data := pattern(1+rng.IntN(5000), rng.Uint64())
			_, err := o.f.Append(ctx, data)
			s.must(err)
			o.model = append(o.model, data...)
			s.must(o.f.Sync(ctx))
		}
		s.trace.note("wrote %s as a log and synced it", o.path)
		info, err := c.Stat(ctx, o.path)
		s.must(err)
		if info.Size() != int64(len(o.model)) {
			s.t.Errorf("seed %d: %s has length %d, want %d", s.seed, o.path, info.Size(), len(o.model))
		}
	default:
		off := rng.Int64N(int64(len(o.model)) + 1)
		s.readOwned(o, off, rng.Int64N(300_000))
	}
}

// grown returns model with at least n bytes; new ones are zero.
func grown(model []byte, n int) []byte {
	if n <= len(model) {
		return model
	}
	return append(model, make([]byte, n-len(model))...)
}

func (s *sim) readOwned(o *owned, off, n int64) {
	buf := make([]byte, n)
	got, err := o.f.ReadAt(buf, off)
	if err != nil && !errors.Is(err, io.EOF) {
		s.must(err)
	}
	s.trace.note("read %s: %d bytes at %d", o.path, got, off)
	want := o.model[off:min(off+n, int64(len(o.model)))]
	if !bytes.Equal(buf[:got], want) {
		s.t.Errorf("seed %d: %s at %d: %s", s.seed, o.path, off, difference(buf[:got], want))
	}
}

// difference says where two byte slices first differ.
func difference(got, want []byte) string {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Sprintf("%d bytes, want %d; they differ from byte %d on", len(got), len(want), i)
		}
	}
	return fmt.Sprintf("%d bytes, want %d", len(got), len(want))
}
