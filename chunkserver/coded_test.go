package chunkserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/digest"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

const testStripe = dfs.StripeBit | 0x78

// codedWorld has seven servers and plays the master's part in conversions. The first six have the
// fragments of the test chunk. The last and the first had its replicas, and still have those logs.
type codedWorld struct {
	*world
	data   []byte
	stripe *dfsv1.Stripe
}

func inCodedWorld(t *testing.T, tune func(*Config), f func(w *codedWorld)) {
	t.Helper()
	gated := func(c *Config) {
		if c.Disks[0].FS = (&gatedDisk{FS: c.Disks[0].FS}); tune != nil {
			tune(c)
		}
	}
	inBubble(t, 7, gated, func(plain *world) {
		w := &codedWorld{world: plain, data: make([]byte, 300_001)}
		_, _ = rand.NewChaCha8([32]byte{58}).Read(w.data)
		primary := w.nodes[6]
		w.master.configure(testChunk, nil, primary, w.nodes[0])
		w.ok(answer(w.writer(primary).send(appendHeader(testChunk, 100, w.data, 7, 1), w.data)))
		cfg := w.commit(func(c *dfsv1.ChunkConfig) { c.Born = true })
		var err error
		w.stripe, err = w.describe(cfg.GetVersion())
		w.ok(nil, err)
		for i, nd := range w.nodes[:6] {
			w.ok(w.client(nd).BuildFragment(w.ctx, &dfsv1.BuildFragmentRequest{
				Stripe: w.stripe, Index: uint32(i), Version: cfg.GetVersion(), Replicas: w.addrs(w.nodes[0]),
			}))
		}
		w.commit(func(c *dfsv1.ChunkConfig) { c.Stripe, c.Replicas = w.stripe, w.addrs(w.nodes[:6]...) })
		f(w)
	})
}

func (w *codedWorld) ok(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *codedWorld) want(what string, err, want error) {
	w.t.Helper()
	if !errors.Is(err, want) {
		w.t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func (w *codedWorld) addrs(nodes ...*node) (list []*dfsv1.ServerAddr) {
	for _, nd := range nodes {
		list = append(list, &dfsv1.ServerAddr{Server: uint64(nd.srv().ID()), Addr: nd.srv().Addr(), Alive: true})
	}
	return list
}

// commit gives the chunk a new version, and tells no server.
func (w *codedWorld) commit(change func(*dfsv1.ChunkConfig)) *dfsv1.ChunkConfig {
	m := w.master
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.chunks[testChunk]
	cfg := m.reconfigureLocked(old, old.GetReplicas())
	cfg.Stripe = old.GetStripe()
	change(cfg)
	return cfg
}

func (w *codedWorld) renew() *dfsv1.ChunkConfig { return w.commit(func(*dfsv1.ChunkConfig) {}) }
func (w *codedWorld) version() uint64           { return w.master.config(testChunk).GetVersion() }

func (w *codedWorld) describe(version uint64) (*dfsv1.Stripe, error) {
	return w.client(w.nodes[6]).DescribeStripe(w.ctx, &dfsv1.DescribeStripeRequest{
		Chunk: testChunk, Version: version, Stripe: uint64(testStripe), Data: 4, Parity: 2,
	})
}

func (w *codedWorld) decodeOn(nd *node, cfg *dfsv1.ChunkConfig) error {
	_, err := w.client(nd).DecodeChunk(w.ctx, &dfsv1.DecodeChunkRequest{Config: cfg})
	return err
}

// decode decodes the chunk onto servers, and fences no server.
func (w *codedWorld) decode(nodes ...*node) {
	w.t.Helper()
	cfg := w.renew()
	for _, nd := range nodes {
		w.ok(nil, w.decodeOn(nd, cfg))
	}
	w.commit(func(c *dfsv1.ChunkConfig) { c.Stripe, c.Replicas = nil, w.addrs(nodes...) })
}

func (w *codedWorld) rebuild(nd *node, index uint32, version uint64) error {
	_, err := w.client(nd).BuildFragment(w.ctx, &dfsv1.BuildFragmentRequest{
		Stripe: w.stripe, Index: index, Version: version, Fragments: w.addrs(w.nodes[:6]...),
	})
	return err
}

// remove sends a request with one item, and reports whether the server has confirmed it.
func (w *codedWorld) remove(nd *node, id dfs.ChunkID, version uint64, req *dfsv1.DeleteReplicasRequest) bool {
	w.t.Helper()
	req.Items = []*dfsv1.DeleteReplicasRequest_Item{{Chunk: uint64(id), Version: version}}
	reply, err := w.client(nd).DeleteReplicas(w.ctx, req)
	w.ok(nil, err)
	return len(reply.GetDeleted()) == 1
}

func (w *codedWorld) fence(nd *node) {
	w.t.Helper()
	if !w.remove(nd, testChunk, w.version(), &dfsv1.DeleteReplicasRequest{FenceOnly: true}) {
		w.t.Fatalf("%s refuses a fence", nd.host)
	}
}

func (w *codedWorld) statFragment(nd *node, verify bool) *dfsv1.ReplicaState {
	w.t.Helper()
	reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(testStripe), Verify: verify})
	w.ok(nil, err)
	return reply.GetReplica()
}

func (w *codedWorld) readAsOf(nd *node, asOf uint64) error {
	stream, err := w.client(nd).Read(w.ctx, &dfsv1.ReadRequest{Chunk: testChunk, Version: w.version(), Length: 1, AsOf: asOf})
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

func (w *codedWorld) lookups() int {
	w.master.mu.Lock()
	defer w.master.mu.Unlock()
	return w.master.lookups
}

// gatedDisk can hold up the next read of a fragment's log, which may be a temporary one.
type gatedDisk struct {
	vfs.FS
	gate atomic.Pointer[chan struct{}]
}

type gatedFile struct {
	vfs.File
	disk *gatedDisk
}

func (d *gatedDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err == nil && strings.Contains(name, testStripe.String()) {
		f = gatedFile{f, d}
	}
	return f, err
}

func (f gatedFile) ReadAt(p []byte, off int64) (int, error) {
	if gate := f.disk.gate.Swap(nil); gate != nil {
		<-*gate
	}
	return f.File.ReadAt(p, off)
}

// holdRead makes a server's next read of a fragment wait until gate is closed.
func holdRead(nd *node, gate chan struct{}) { nd.srv().cfg.Disks[0].FS.(*gatedDisk).gate.Store(&gate) }

func TestCodedReads(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		length := int64(len(w.data))
		for _, nd := range w.nodes[:6] {
			w.mustRead(nd, w.version(), 0, w.data)
			w.mustRead(nd, w.version(), 77_777, w.data[77_777:78_000])
			for _, off := range []int64{length - 1, length, 2 * length} {
				got, h, err := w.read(nd, w.version(), off, 2*dfs.MiB)
				if err != nil || int64(len(got)) != max(0, length-off) || h.GetChunkLength() != length || h.GetVersion() != w.version() {
					t.Errorf("%s at %d: %d bytes, %v, %v", nd.host, off, len(got), h, err)
				}
			}
			if f := nd.srv().Figures(); f.DegradedReads != 0 || f.Read < length {
				t.Errorf("%s counts %d degraded reads and %d bytes", nd.host, f.DegradedReads, f.Read)
			}
		}
		if n := w.lookups(); n != 6 {
			t.Errorf("six servers have made %d lookups", n)
		}
		_, _, err := w.read(w.nodes[6], w.version(), 0, 1)
		w.want("a server with only the old replica", err, dfserr.ErrStaleVersion)

		c := w.client(w.nodes[1])
		sums, err := c.Digest(w.ctx, &dfsv1.DigestRequest{Chunk: testChunk, Length: 2 * dfs.MiB})
		if err != nil || !slices.EqualFunc(sums.GetPieces(), digest.AppendPieces(nil, w.data, digest.PieceSize), bytes.Equal) {
			t.Errorf("the digest differs (%v)", err)
		}
		var crcs []uint32
		for off := int64(0); off < length; {
			plan, err := c.ReadPlan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Offset: off, Length: dfs.MaxPlan, WithoutLog: true})
			w.ok(nil, err)
			e := plan.GetExtents()[0]
			if off, crcs = off+plan.GetLength(), append(crcs, plan.GetCrcs()...); (off+int64(e.GetAfter()))%dfs.BlockSize != 0 {
				t.Errorf("the plan's extent is %v", e)
			}
		}
		if padded := slices.Concat(w.data, make([]byte, -length&(dfs.BlockSize-1))); !slices.Equal(crcs, dfs.BlockCRCs(0, padded)) {
			t.Error("the plans have wrong checksums")
		}
		_, err = w.nodes[1].srv().plan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Length: 1})
		w.want("a plan for a local read", err, errCoded)

		w.ok(nil, w.readAsOf(w.nodes[1], w.stripe.GetNewest()+1))
		w.want("an earlier snapshot", w.readAsOf(w.nodes[1], w.stripe.GetNewest()), dfserr.ErrStateLost)
		w.commit(func(c *dfsv1.ChunkConfig) { c.Ownerless = true })
		w.want("an ownerless chunk", w.readAsOf(w.nodes[1], 0), dfserr.ErrNotExist)
		w.ok(nil, w.readAsOf(w.nodes[1], w.version()))
	})
}

func TestCodedChunkHasNoPrimary(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		w.fence(w.nodes[6])
		for _, nd := range []*node{w.nodes[0], w.nodes[1], w.nodes[6]} {
			c := w.client(nd)
			_, err := w.writer(nd).put(0, []byte("x"), 8, 1)
			w.want("a write", err, dfserr.ErrNotPrimary)
			_, err = c.Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk, Exact: true})
			w.want("an exact Stat", err, dfserr.ErrNotPrimary)
			_, err = c.Sync(w.ctx, &dfsv1.SyncRequest{Chunk: testChunk, AckedWriter: 7, AckedRequest: 1, AckedSeq: 1})
			w.want("a Sync of an unsynced write", err, dfserr.ErrNotPrimary)
			w.ok(c.Sync(w.ctx, &dfsv1.SyncRequest{Chunk: testChunk}))
		}
		c, coded := w.client(w.nodes[0]), w.master.config(testChunk)
		asChunk := &dfsv1.ChunkConfig{Chunk: uint64(testStripe), Version: 999, Replicas: coded.GetReplicas(), ChunkSize: dfs.MiB}
		for cfg, want := range map[*dfsv1.ChunkConfig]error{coded: dfserr.ErrNotPrimary, asChunk: dfserr.ErrInvalid} {
			source := cfg.GetReplicas()[0].GetServer()
			_, err := c.Activate(w.ctx, &dfsv1.ActivateRequest{Config: cfg})
			w.want("Activate", err, want)
			_, err = w.client(w.nodes[1]).Prepare(w.ctx, &dfsv1.PrepareRequest{Config: cfg, Primary: source, Activation: 1})
			w.want("Prepare", err, want)
			_, err = w.client(w.nodes[6]).CopyReplica(w.ctx, &dfsv1.CopyReplicaRequest{Config: cfg, Source: source})
			w.want("CopyReplica", err, want)
		}
		_, err := c.Digest(w.ctx, &dfsv1.DigestRequest{Chunk: uint64(testStripe), Length: 1})
		w.want("a read under the stripe's id", err, dfserr.ErrInvalid)

		w.decode(w.nodes[6], w.nodes[2])
		w.ok(w.writer(w.nodes[6]).put(dfs.MiB, []byte("x"), 8, 1))
		_, err = w.describe(w.version() - 1)
		w.want("DescribeStripe of an old version", err, dfserr.ErrStaleVersion)
		_, err = w.describe(w.version())
		w.want("DescribeStripe with a hole", err, dfserr.ErrUnsupported)
	})
}

func TestCodedReadsWithoutServers(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		reader, size := w.nodes[2], w.stripe.GetFragmentBytes()
		w.mustRead(reader, w.version(), 0, w.data)
		w.net.Pause(w.nodes[0].host)
		defer w.net.Resume(w.nodes[0].host)
		w.kill(w.nodes[1])
		for i, limit := range []time.Duration{dfs.ReaderStall, 0, 0} {
			began := time.Now()
			if w.mustRead(reader, w.version(), 0, w.data); time.Since(began) > limit {
				t.Errorf("read %d took %v", i, time.Since(began))
			}
			time.Sleep(4 * time.Second)
		}
		if f := reader.srv().Figures(); f.DegradedReads != 6 || f.Reconstructed != 6*size {
			t.Errorf("the server counts %d degraded reads of %d bytes", f.DegradedReads, f.Reconstructed)
		}
		w.kill(w.nodes[5])
		w.mustRead(reader, w.version(), 2*size, w.data[2*size:])
		_, _, readErr := w.read(reader, w.version(), 0, dfs.MiB)
		for _, err := range []error{readErr, w.decodeOn(w.nodes[3], w.master.config(testChunk))} {
			if w.want("three servers are lost", err, dfserr.ErrNoReplica); !strings.Contains(fmt.Sprint(err), w.nodes[5].host) {
				t.Errorf("the error does not name the servers: %v", err)
			}
		}
		w.boot(w.nodes[5])
		w.mustRead(reader, w.version(), 0, w.data)
	})
}

// After a decode and a write, no fragment server may answer with the bytes of the stripe.
func TestCodedViewEnds(t *testing.T) {
	suite.Long(t)
	for name, end := range map[string]func(w *codedWorld, nd *node){
		"fence":   func(w *codedWorld, nd *node) { w.decode(w.nodes[6], w.nodes[1]); w.fence(nd) },
		"prepare": func(w *codedWorld, nd *node) { w.decode(w.nodes[6], nd) },
		"lease":   func(w *codedWorld, nd *node) { w.decode(nd, w.nodes[6]) },
		"new period": func(w *codedWorld, nd *node) {
			w.decode(w.nodes[6], w.nodes[1])
			nd.srv().serving.end()
		},
	} {
		for _, held := range []string{"nothing", "the lookup", "the read"} {
			t.Run(name+" during "+held, func(t *testing.T) {
				inCodedWorld(t, nil, func(w *codedWorld) { checkViewEnds(w, held, end) })
			})
		}
	}
}

func checkViewEnds(w *codedWorld, held string, end func(*codedWorld, *node)) {
	nd, coded, gate := w.nodes[5], w.version(), make(chan struct{})
	read := func() {
		if got, _, err := w.read(nd, coded, 0, 3); err == nil && string(got) != "new" {
			w.t.Errorf("the server has answered %q from the stripe", got)
		}
	}
	switch held {
	case "the lookup":
		w.master.mu.Lock()
		w.master.holdLookup = gate
		w.master.mu.Unlock()
	case "the read":
		holdRead(w.nodes[0], gate)
	default:
		w.mustRead(nd, coded, 0, w.data[:3])
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if held != "nothing" {
			read()
		}
	}()
	synctest.Wait()
	end(w, nd)
	for _, primary := range w.nodes {
		if uint64(primary.srv().ID()) == w.master.config(testChunk).GetReplicas()[0].GetServer() {
			w.ok(w.writer(primary).put(0, []byte("new"), 8, 1))
		}
	}
	close(gate)
	<-done
	read()
}

func TestFenceOfTheCurrentCodedVersion(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		for i := range 3 {
			w.fence(w.nodes[0])
			if w.mustRead(w.nodes[0], w.version(), 0, w.data); w.lookups() != i+1 {
				t.Fatalf("%d lookups after %d fences", w.lookups(), i+1)
			}
		}
		for _, nd := range w.nodes[:6] {
			for _, id := range []dfs.ChunkID{testChunk, testStripe} {
				w.remove(nd, id, w.version(), &dfsv1.DeleteReplicasRequest{KeepMs: time.Hour.Milliseconds()})
			}
		}
		coded := w.version()
		w.master.mu.Lock()
		delete(w.master.chunks, testChunk)
		w.master.mu.Unlock()
		w.mustRead(w.nodes[0], coded, 0, w.data)
		time.Sleep(readableFor + time.Second)
		_, _, err := w.read(w.nodes[0], coded, 0, 1)
		w.want("a read long after the deletion", err, dfserr.ErrNotExist)

		states, err := w.client(w.nodes[4]).StatReplicas(w.ctx, &dfsv1.StatReplicasRequest{Chunks: []uint64{uint64(testStripe)}})
		if s := states.GetReplicas(); err != nil || !s[0].GetDiscarded() || s[0].GetFragment().GetIndex() != 4 {
			t.Fatalf("a discarded fragment is described as %v (%v)", s, err)
		}
		w.ok(nil, w.rebuild(w.nodes[4], 4, coded+1))
		if s := w.statFragment(w.nodes[4], false); s.GetDiscarded() || s.GetVersion() != coded+1 || w.nodes[4].srv().Figures().Copied != 0 {
			t.Errorf("a fragment that was kept is described as %v", s)
		}
	})
}

func TestDecodeKeepsTheWritersAndOutlivesLateDeletions(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		coded, targets := w.version(), []*node{w.nodes[3], w.nodes[0]}
		w.decode(targets...)
		for _, nd := range targets {
			if w.remove(nd, testChunk, coded, &dfsv1.DeleteReplicasRequest{}) {
				t.Fatalf("a late deletion has removed the replica on %s", nd.host)
			}
		}
		ack, err := answer(w.writer(targets[0]).send(appendHeader(testChunk, w.version(), w.data, 7, 1), w.data))
		if err != nil || ack.GetOffset() != 0 || !bytes.Equal(w.sameEverywhere(targets...), w.data) {
			t.Fatalf("a repeated append has landed at %d (%v)", ack.GetOffset(), err)
		}
		w.ok(w.client(targets[0]).Sync(w.ctx, &dfsv1.SyncRequest{Chunk: testChunk, AckedWriter: 7, AckedRequest: 1, AckedSeq: 1}))
		w.ok(nil, w.readAsOf(targets[1], w.stripe.GetNewest()+1))
		w.ok(w.writer(targets[0]).put(0, []byte("new"), 8, 1))
		late := &dfsv1.ChunkConfig{Chunk: testChunk, Version: coded + 10, Stripe: w.stripe, Replicas: w.addrs(w.nodes[:6]...)}
		w.want("a late decode", w.decodeOn(targets[1], late), dfserr.ErrStaleVersion)
		w.mustRead(targets[1], w.version(), 0, []byte("new"))
	})
}

func TestInterruptedBuildLeavesNothing(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		nd, version := w.nodes[6], w.version()+1
		for name, interrupt := range map[string]func(){
			"deletion": func() { w.remove(nd, testStripe, version, &dfsv1.DeleteReplicasRequest{}) },
			"discard":  func() { w.remove(nd, testStripe, version, &dfsv1.DeleteReplicasRequest{KeepMs: 1000}) },
			"new heartbeat stream": func() {
				w.master.mu.Lock()
				defer w.master.mu.Unlock()
				w.master.servers[uint64(nd.srv().ID())].cancel()
			},
		} {
			gate, built := make(chan struct{}), make(chan error)
			holdRead(nd, gate) // when it reads the new log back
			go func() { built <- w.rebuild(nd, 1, version) }()
			if synctest.Wait(); w.remove(nd, testStripe, version-1, &dfsv1.DeleteReplicasRequest{}) {
				t.Error("the server has confirmed the deletion of an older version during a build")
			}
			go interrupt()
			synctest.Wait()
			close(gate)
			w.want(name, <-built, dfserr.ErrUnavailable)
			time.Sleep(testLease)
			if left, err := nd.fs.ReadDir("chunks/78"); err != nil || len(left) > 0 {
				t.Errorf("%s has left %v (%v)", name, left, err)
			}
		}
		w.ok(nil, w.rebuild(nd, 1, version))
	})
}

func TestConversionsOnFullAndFailedDisks(t *testing.T) {
	var second *vfstest.Mem
	inCodedWorld(t, func(c *Config) {
		if c.Disks[0].Name == "cs2" {
			second = vfstest.NewMem()
			second.SetCapacity(8 * dfs.MiB) // less than the first disk has
			c.Disks = append(c.Disks, c.Disks[0])
			c.Disks[1].Name, c.Disks[1].FS = "second", second
		}
	}, func(w *codedWorld) {
		full := w.nodes[2]
		full.fs.SetCapacity(300 * dfs.KiB)
		w.want("a decode on a full disk", w.decodeOn(full, w.renew()), dfserr.ErrNoSpace)
		if left, _ := full.fs.ReadDir("chunks/77"); len(left) > 0 {
			t.Errorf("the decode has left %v", left)
		}
		failed := w.nodes[1]
		failed.disk.SetFaults(func(vfstest.Op) *vfstest.Fault { return &vfstest.Fault{} })
		failed.srv().store().ProbeDisks()
		time.Sleep(time.Minute)
		w.mustRead(failed, w.version(), 0, w.data)
		w.ok(nil, w.rebuild(failed, 1, w.version()))
		if s := w.statFragment(failed, true); s.GetState() != "valid" || s.GetDiskFailed() {
			t.Errorf("the fragment on the second disk is described as %v", s)
		}
	})
}

// forge replaces a server's fragment by one that has a wrong byte under a valid checksum.
func (w *codedWorld) forge(nd *node) {
	st := nd.srv().store()
	rep, err := st.Replica(testStripe)
	w.ok(nil, err)
	res, err := rep.ReadAt(0, dfs.FrameSize)
	w.ok(nil, err)
	res.Data[dfs.BlockSize+5]++
	d, err := st.DraftFragment(w.ctx, testStripe, res.Version, res.Length, false)
	w.ok(nil, err)
	w.ok(nil, errors.Join(d.Add([][]byte{res.Data}, dfs.BlockCRCs(0, res.Data)), d.Seal(context.Background())))
	w.ok(d.Commit())
}

func TestWrongBytesUnderValidChecksums(t *testing.T) {
	const scrubAt = time.Minute
	inCodedWorld(t, func(c *Config) { c.ScrubInterval = 100 * scrubAt }, func(w *codedWorld) {
		reports := func() int {
			time.Sleep(2 * testInterval)
			w.master.mu.Lock()
			defer w.master.mu.Unlock()
			if slices.ContainsFunc(w.master.corrupt, func(id uint64) bool { return id != uint64(testStripe) }) {
				t.Errorf("the corrupt logs are %x", w.master.corrupt)
			}
			n := len(w.master.corrupt)
			w.master.corrupt = nil
			return n
		}
		data, parity := w.nodes[0], w.nodes[5]
		w.mustRead(data, w.version(), 0, w.data)
		w.forge(data)
		w.forge(parity)
		w.mustRead(data, w.version(), 0, w.data)
		if w.mustRead(w.nodes[1], w.version(), 0, w.data); reports() == 0 {
			t.Error("reads have reported nothing")
		}
		if time.Sleep(scrubAt); parity.srv().Figures().ScrubErrors != 1 || w.nodes[4].srv().Figures().ScrubErrors != 0 || reports() == 0 {
			t.Error("the scrubber has not found the wrong parity alone")
		}
		for i, nd := range map[uint32]*node{0: data, 5: parity} {
			if s := w.statFragment(nd, true); s.GetState() != "corrupt" || s.GetFragment().GetIndex() != i {
				t.Errorf("a wrong fragment is described as %v", s)
			}
			w.ok(nil, w.rebuild(nd, i, w.version()))
			if s := w.statFragment(nd, true); s.GetState() != "valid" {
				t.Errorf("a rebuilt fragment is described as %v", s)
			}
		}
	})
}

func TestEncodeGoesOnWithoutAFrozenSource(t *testing.T) {
	inCodedWorld(t, nil, func(w *codedWorld) {
		target, version := w.nodes[4], w.statFragment(w.nodes[4], false).GetVersion()
		w.remove(target, testStripe, version, &dfsv1.DeleteReplicasRequest{})
		w.net.Pause(w.nodes[0].host)
		defer w.net.Resume(w.nodes[0].host)
		began := time.Now()
		w.ok(w.client(target).BuildFragment(w.ctx, &dfsv1.BuildFragmentRequest{
			Stripe: w.stripe, Index: 4, Version: version, Replicas: w.addrs(w.nodes[0], w.nodes[6]),
		}))
		if took := time.Since(began); took > dfs.WriterStall {
			t.Errorf("the build took %v", took)
		}
	})
}
