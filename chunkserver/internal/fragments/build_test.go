package fragments

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// With its old version, the fragment would be in reach of a late deletion.
func TestKeptVersionSurvivesPowerFailure(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	s, disk := c.spare(), vfstest.NewCrashable()
	s.format(disk)
	s.start(disk, noReserve)
	must(t, c.encode(s, 0))
	if sent := c.rebuild(s, 0, c.logs()[0]); sent != 0 {
		t.Fatal("the server has not kept its fragment")
	}
	s.start(disk.CrashKeepNothing(), noReserve)
	wantErr(t, s.cfg.Store.Delete(testStripe, testVersion), dfserr.ErrStaleVersion)
}

func TestBuildKeepsOnlyTheIntactFragment(t *testing.T) {
	const version = testVersion + 1
	type test struct {
		prepare            func(c *cluster, s *server)
		replaced, reported bool
		want               error
	}
	discard := func(v dfs.Version) func(*cluster, *server) {
		return func(c *cluster, s *server) { must(c.t, s.cfg.Store.Discard(testStripe, v, time.Hour)) }
	}
	each(t, map[string]test{
		"intact":            {prepare: func(*cluster, *server) {}},
		"deleted earlier":   {prepare: discard(version - 1)},
		"deleted meanwhile": {prepare: discard(version), want: dfserr.ErrStaleVersion},
		"another fragment":  {replaced: true, prepare: func(c *cluster, s *server) { s.put(c.logs()[1]) }},
		"damaged block":     {replaced: true, reported: true, prepare: func(c *cluster, s *server) { c.damage(s, 0) }},
		"damaged structure": {replaced: true, reported: true, prepare: func(_ *cluster, s *server) { s.wreck(testStripe) }},
		"another description": {replaced: true, prepare: func(c *cluster, s *server) {
			other := proto.CloneOf(c.stripe)
			other.Newest++
			s.put(setHeader(c.t, c.logs()[0], other, 0))
		}},
		"wrong bytes": {replaced: true, reported: true, prepare: func(c *cluster, s *server) {
			s.put(setHeader(c.t, c.logs()[1], c.stripe, 0))
		}},
		"damage that comes and goes": {replaced: true, prepare: func(c *cluster, s *server) {
			c.damage(s, 0)
			wantErr(c.t, s.log(testStripe).Verify(c.t.Context(), nil), dfserr.ErrCorrupt)
			c.damage(s, 0)
		}},
		"newer log": {want: dfserr.ErrStaleVersion, prepare: func(c *cluster, s *server) {
			must(c.t, s.log(testStripe).SetVersion(version+1))
		}},
		"failed write": {replaced: true, prepare: func(_ *cluster, s *server) {
			s.failNext(vfstest.OpWrite, vfstest.NoSpace)
		}},
		"failed sync": {want: dfserr.ErrDiskFailed, prepare: func(_ *cluster, s *server) {
			s.failNext(vfstest.OpSync, vfs.ErrIO)
		}},
	}, func(t *testing.T, tc test) {
		c := smallCluster(t, twoPlusOne)
		s, log, req := c.servers[0], c.logs()[0], c.encodeRequest(0)
		req.Version = version
		must(t, c.replica().SetVersion(version))
		tc.prepare(c, s)
		d, err := s.Build(t.Context(), req)
		if wantErr(t, commit(d, err), tc.want); (d != nil) != tc.replaced {
			t.Fatalf("the log was replaced: %t", d != nil)
		}
		s.wantReport(tc.reported)
		if err == nil && (!bytes.Equal(c.logOf(s, testStripe), log) || s.state(testStripe).Version != version) {
			t.Error("the server lacks the fragment or its new version")
		}
	})
}

// Server 0 has the first replica, and server 3 the second.
func TestBuildTurnsToTheNextReplica(t *testing.T) {
	type test struct {
		prepare func(c *cluster, first *server)
		frame   func(c *cluster, p Piece, add func(Piece) error) error
		cancel  bool
		asked   []int
		want    error
	}
	both := []int{0, 3}
	each(t, map[string]test{
		"healthy":          {asked: []int{0}},
		"dead":             {asked: []int{3}, prepare: func(_ *cluster, s *server) { s.dead = true }},
		"dead, but needed": {asked: both, prepare: func(c *cluster, s *server) { s.dead, c.primary().down = true, true }},
		"down":             {asked: both, prepare: func(_ *cluster, s *server) { s.down = true }},
		"wrong bytes":      {asked: both, prepare: func(_ *cluster, s *server) { s.lies = true }},
		"too few bytes":    {asked: both, frame: func(*cluster, Piece, func(Piece) error) error { return nil }},
		"too many bytes": {asked: both, frame: func(_ *cluster, p Piece, add func(Piece) error) error {
			return errors.Join(add(p), add(p))
		}},
		"damage in transit": {asked: both, frame: func(_ *cluster, p Piece, add func(Piece) error) error {
			garble(&p, 0)
			return add(p)
		}},
		"stale at the end": {asked: []int{0}, want: dfserr.ErrStaleVersion, frame: func(_ *cluster, p Piece, add func(Piece) error) error {
			return cmp.Or(add(p), dfserr.ErrStaleVersion)
		}},
		"the target is full": {asked: []int{0}, want: dfserr.ErrNoSpace, frame: func(c *cluster, p Piece, add func(Piece) error) error {
			c.spare().failNext(vfstest.OpWrite, vfstest.NoSpace)
			return add(p)
		}},
		"the target cannot sync": {asked: []int{0}, want: dfserr.ErrDiskFailed, frame: func(c *cluster, p Piece, add func(Piece) error) error {
			c.spare().failNext(vfstest.OpSync, vfs.ErrIO)
			return add(p)
		}},
		"the target cannot raise its layout": {want: dfserr.ErrDiskFailed, prepare: func(c *cluster, _ *server) {
			c.spare().failNext(vfstest.OpSync, vfs.ErrIO)
		}},
		"canceled": {asked: []int{0}, want: context.Canceled, cancel: true, frame: func(*cluster, Piece, func(Piece) error) error {
			return context.Canceled
		}},
	}, func(t *testing.T, tc test) {
		c := smallCluster(t, twoPlusOne)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		first := c.servers[0]
		if c.writeReplica(first, 1); tc.prepare != nil {
			tc.prepare(c, first)
		}
		if tc.frame != nil {
			first.onFrame = func(p Piece, add func(Piece) error) error { return tc.frame(c, p, add) }
		}
		if tc.cancel {
			first.duringNextRead(cancel)
		}
		req := c.encodeRequest(1)
		req.Replicas = append(c.addrs()[:1], req.GetReplicas()...)
		wantErr(t, commit(c.spare().Build(ctx, req)), tc.want)
		if c.wantAsked(tc.asked...); tc.want == nil && !bytes.Equal(c.logOf(c.spare(), testStripe), c.logs()[1]) {
			t.Error("the fragment differs")
		}
	})
}

func TestBuildNamesAReplicaThatSendsPartialBlocks(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	for _, n := range []int{0, 100} {
		c.primary().onFrame = func(_ Piece, add func(Piece) error) error { return add(pieceOfBlocks(make(mem.SliceBuffer, n))) }
		err := c.encode(c.spare(), 0)
		wantErr(t, err, dfserr.ErrNoReplica)
		if text := fmt.Sprint(err); !strings.Contains(text, "cs3") || !strings.Contains(text, "not whole blocks") {
			t.Errorf("a frame of %d bytes: %s", n, text)
		}
	}
}

// Only an encode frees more space than it takes.
func TestOnlyAnEncodeUsesTheReserve(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	s := c.spare()
	s.fs.SetCapacity(4 * dfs.MiB)
	s.start(s.fs, 4*dfs.MiB)
	wantErr(t, commit(s.Build(t.Context(), c.rebuildRequest(0))), dfserr.ErrNoSpace)
	wantErr(t, commit(s.Decode(t.Context(), c.config(), Loss{})), dfserr.ErrNoSpace)
	must(t, c.encode(s, 0))
}

// The target has a stray copy of fragment 0, and is to get the lost parity fragment.
func TestRebuildReadsAStray(t *testing.T) {
	each(t, map[string]func(*cluster){
		"the only copy": func(c *cluster) { c.servers[0].down = true },
		"the only copy has no header": func(c *cluster) {
			c.servers[0].down = true
			c.damage(c.spare(), -headerBytes)
		},
		"damaged": func(c *cluster) { c.damage(c.spare(), 0) },
		"of other bytes": func(c *cluster) {
			other := proto.CloneOf(c.stripe)
			other.Crcs[0] = other.GetCrcs()[1]
			c.spare().put(setHeader(c.t, c.logs()[1], other, 0))
		},
	}, func(t *testing.T, prepare func(*cluster)) {
		c := smallCluster(t, twoPlusOne)
		c.spare().put(c.logs()[0])
		c.servers[2].down = true
		prepare(c)
		c.rebuild(c.spare(), 2, c.logs()[2])
	})
}

func TestRebuildWithTooFewSources(t *testing.T) {
	each(t, map[string]int64{"bytes": 0, "table": smallFragment}, func(t *testing.T, off int64) {
		c := smallCluster(t, twoPlusOne)
		log := c.logs()[2]
		c.damage(c.servers[2], off)
		c.servers[0].down = true
		wantErr(t, commit(c.spare().Build(t.Context(), c.rebuildRequest(2))), dfserr.ErrNoReplica)
		c.servers[0].down = false
		c.rebuild(c.spare(), 2, log)
	})
}

func TestPipe(t *testing.T) {
	const frames, length = 2 * pipeDepth, 2*pipeDepth*dfs.FrameSize - 1
	type test struct {
		readErr, addErr, want error // each fault strikes the second frame
		added                 int
	}
	each(t, map[string]test{
		"complete":     {added: frames},
		"a read fails": {readErr: dfserr.ErrCorrupt, want: dfserr.ErrCorrupt, added: 1},
		"add fails":    {addErr: dfserr.ErrNoSpace, want: dfserr.ErrNoSpace, added: 2},
		"canceled":     {want: context.Canceled, added: 1},
	}, func(t *testing.T, tc test) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var held, total atomic.Int64
		read := func(ctx context.Context, off, n int64) (Piece, error) {
			if total.Add(n); held.Add(1) > pipeDepth {
				t.Error("too many frames are in memory")
			}
			i := uint32(off / dfs.FrameSize)
			p := Piece{mem.BufferSlice{rpc.Lend(make([]byte, dfs.BlockSize), func() { held.Add(-1) })}, []uint32{i}}
			if i > 1 && tc.want != nil {
				<-ctx.Done()
			}
			if time.Sleep(time.Second / time.Duration(i+1)); i == 1 { // later frames arrive first
				return p, tc.readErr
			}
			return p, nil
		}
		added := 0
		wantErr(t, pipe(ctx, length, read, func(p Piece) error {
			if int(p.CRCs[0]) != added {
				t.Errorf("frame %d comes in place of %d", p.CRCs[0], added)
			}
			if errors.Is(tc.want, context.Canceled) {
				cancel()
			}
			if added++; added == 2 {
				return tc.addErr
			}
			return nil
		}), tc.want)
		if added != tc.added || held.Load() != 0 || tc.want == nil && total.Load() != length {
			t.Errorf("pipe has read %d bytes, added %d frames, and left %d behind", total.Load(), added, held.Load())
		}
	})
}
