package chunkio_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// coded returns the chunk's location as if its three servers had data fragments of the given size.
// Like fragment servers, each of them answers for the whole chunk.
func (b *bench) coded(fragmentBytes, length int64) chunkio.Location {
	l := b.loc()
	l.Stripe = chunkio.Stripe{FragmentBytes: fragmentBytes, Length: length}
	return l
}

// readsOf makes a read, checks its bytes, and returns how often each server of l was asked.
func (b *bench) readsOf(t *testing.T, l chunkio.Location, data []byte, off, n int64) []int64 {
	t.Helper()
	p, err := b.x.Read(t.Context(), l, off, n)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Free()
	got, length := make([]byte, p.Len), int64(len(data))
	if p.CopyTo(got, 0); !bytes.Equal(got, data[min(off, length):min(off+n, length)]) {
		t.Fatalf("%d bytes at %d differ", n, off)
	}
	reads := make([]int64, len(l.Replicas))
	for _, s := range b.Servers {
		reads[slices.IndexFunc(l.Replicas, func(r chunkio.Replica) bool { return uint64(r.Server) == s.ID })] = s.Reads.Swap(0)
	}
	return reads
}

func TestCodedReadsGoToTheirFragments(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		const size = 300 * dfs.KiB
		data := b.fill(t, 3*size-5000)
		l := b.coded(size, int64(len(data)))
		for _, s := range b.Servers {
			s.OnRead = func(context.Context, *dfsv1.ReadRequest) error {
				time.Sleep(time.Second) // a replicated read would be hedged
				return nil
			}
		}
		for _, c := range []struct {
			off, n int64
			want   []int64
		}{
			{0, 4096, []int64{1, 0, 0}},
			{2 * size, 4096, []int64{0, 0, 1}},
			{size - 8192, size, []int64{0, 1, 0}},
			{0, dfs.FrameSize, []int64{1, 1, 1}},
			{2 * dfs.MiB, 4096, []int64{0, 0, 1}},
		} {
			if got := b.readsOf(t, l, data, c.off, c.n); !slices.Equal(got, c.want) {
				t.Errorf("%d bytes at %d: the servers were asked %v times, want %v", c.n, c.off, got, c.want)
			}
		}
		l.Replicas[0].Alive = false
		if got := b.readsOf(t, l, data, 0, 4096); got[0] != 0 || got[1]+got[2] != 1 {
			t.Errorf("with a dead server, the servers were asked %v times", got)
		}
	})
}

// Parts of another version than the coded one may have a write between them.
func TestSplitReadOfADecodedChunk(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		data := b.fill(t, 600*dfs.KiB)
		l := b.coded(200*dfs.KiB, int64(len(data)))
		l.Version--
		if got := b.readsOf(t, l, data, 0, dfs.FrameSize); !slices.Equal(got, []int64{1, 2, 1}) {
			t.Errorf("the servers were asked %v times, want the whole range from the second as well", got)
		}
	})
}

func TestWriteToACodedLocation(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		l := b.coded(dfs.MiB, dfs.MiB)
		l.Version--
		l.Replicas = []chunkio.Replica{{Server: 99, Addr: "nowhere:1"}}
		if err := b.x.Sync(t.Context(), l); err != nil {
			t.Fatal(err)
		}
		w, began := b.x.NewWriter(l), time.Now()
		if _, err := w.Do(t.Context(), write(0, []byte("x"))); err != nil || time.Since(began) > dfs.AskAfter {
			t.Errorf("the write took %v: %v", time.Since(began), err)
		}
	})
}
