package testcluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// This file has the cells of shared files, each of which must be a linearizable register.

const (
	cellBytes = 512
	regionLen = 8 // cells
)

// regions are where the shared cells lie in the shared files: at their start, over the boundary of
// two chunks, and across blocks in a third chunk.
var regions = []int64{0, dfs.MiB - 4*cellBytes, 2*dfs.MiB + 300}

// cuts are lengths that the file "/cut" is given, all between cells: nothing, within the first
// region, at its end, at the ends of chunks, within the last region, and beyond everything.
var cuts = []int64{0, 3 * cellBytes, dfs.MiB - 4*cellBytes, dfs.MiB, 2 * dfs.MiB, 2*dfs.MiB + 300 + 5*cellBytes, 3 * dfs.MiB, 5 * dfs.MiB}

// cellSet is the cells of one file, by region.
type cellSet [][]*History

func newCellSet() cellSet {
	var set cellSet
	for range regions {
		row := make([]*History, regionLen)
		for i := range row {
			row[i] = &History{}
		}
		set = append(set, row)
	}
	return set
}

// hammer reads and overwrites the shared cells until stop.
func (s *sim) hammer(ctx context.Context, id int, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(uint64(id))
	c := s.client(ctx, fmt.Sprintf("hammer-%d", id))
	defer c.Close()
	f, err := c.OpenFile(ctx, "/shared", os.O_RDWR, 0)
	s.must(err)
	value := uint64(id+1) << 32
	for {
		select {
		case <-stop:
			s.must(f.Close())
			return
		case <-time.After(time.Duration(rng.IntN(40)) * time.Millisecond):
		}
		if rng.IntN(5) == 0 {
			s.writeCells(rng, f, s.cells, &value)
		} else {
			s.readCells(rng, s.cells, f.ReadAt)
		}
	}
}

func (s *sim) writeCells(rng *rand.Rand, f *client.File, cells cellSet, value *uint64) {
	region, from := rng.IntN(len(regions)), rng.IntN(regionLen)
	n := 1 + rng.IntN(regionLen-from)
	var data []byte
	values := make([]uint64, n)
	for i := range values {
		*value++
		values[i] = *value
		data = append(data, bytes.Repeat(binary.BigEndian.AppendUint64(nil, *value), cellBytes/8)...)
	}
	invoked := s.tick()
	_, err := f.WriteAt(data, regions[region]+int64(from)*cellBytes)
	returned := s.tick()
	s.trace.note("wrote %x at %d of region %d, ticks %d to %d", values, from, region, invoked, returned)
	s.must(err)
	for i, v := range values {
		cells[region][from+i].Wrote(v, invoked, returned)
	}
}

func (s *sim) readCells(rng *rand.Rand, cells cellSet, readAt func(p []byte, off int64) (int, error)) {
	s.must(s.tryReadCells(rng, cells, readAt))
}

// tryReadCells is readCells for a handle whose reads may fail.
func (s *sim) tryReadCells(rng *rand.Rand, cells cellSet, readAt func(p []byte, off int64) (int, error)) error {
	region, from := rng.IntN(len(regions)), rng.IntN(regionLen)
	n := 1 + rng.IntN(regionLen-from)
	data := make([]byte, n*cellBytes)
	invoked := s.tick()
	got, err := readAt(data, regions[region]+int64(from)*cellBytes)
	returned := s.tick()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	s.trace.note("read %d bytes, CRC %08x, at %d of region %d, ticks %d to %d", got, dfs.CRC(data[:got]), from, region, invoked, returned)
	clear(data[got:]) // past the end: as if zero
	for i := range n {
		cell := data[i*cellBytes:][:cellBytes]
		if !bytes.Equal(cell, bytes.Repeat(cell[:8], cellBytes/8)) {
			s.t.Errorf("seed %d: region %d cell %d is torn", s.seed, region, from+i)
			continue
		}
		cells[region][from+i].Read(binary.BigEndian.Uint64(cell), invoked, returned)
	}
	return nil
}

// reader is one of the ways to read "/cut": through a handle that has been open all along, or as a
// whole.
func (s *sim) reader(ctx context.Context, rng *rand.Rand, c *client.Client, f *client.File) func(p []byte, off int64) (int, error) {
	if rng.IntN(4) > 0 {
		return f.ReadAt
	}
	return func(p []byte, off int64) (int, error) {
		whole, err := c.ReadFile(ctx, "/cut")
		return copy(p, whole[min(off, int64(len(whole))):]), err
	}
}

// truncateCells truncates "/cut" to a new length. Every cell beyond it is zero from then on.
func (s *sim) truncateCells(ctx context.Context, rng *rand.Rand, c *client.Client, f *client.File) {
	length := cuts[rng.IntN(len(cuts))]
	invoked := s.tick()
	switch kind := rng.IntN(4); {
	case length == 0 && kind == 0:
		trunc, err := c.OpenFile(ctx, "/cut", os.O_RDWR|os.O_TRUNC, 0)
		s.must(err)
		s.must(trunc.Close())
	case length == 0 && kind == 1:
		created, err := c.Create(ctx, "/cut", 0o644)
		s.must(err)
		s.must(created.Close())
	case kind == 2:
		s.must(c.Truncate(ctx, "/cut", length))
	default:
		s.must(f.Truncate(ctx, length))
	}
	returned := s.tick()
	s.trace.note("cut to %d, ticks %d to %d", length, invoked, returned)
	for r, at := range regions {
		for i := range int64(regionLen) {
			if at+i*cellBytes >= length {
				s.cut[r][i].Zeroed(invoked, returned)
			}
		}
	}
}
