package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

const smallChunkSize = 48 * dfs.KiB

// snapshotChunk is a chunk with snapshots on several replicas, which repair one another as
// chunkservers would.
type snapshotChunk struct {
	t        *testing.T
	disks    []*vfstest.Mem
	replicas []*Replica
	m        *model
	index    dfs.Index
	states   map[dfs.Index][]byte // by pin
}

func newSnapshotChunk(t *testing.T, replicas int) *snapshotChunk {
	c := &snapshotChunk{t: t, m: newModel(), index: 10, states: map[dfs.Index][]byte{}}
	for range replicas {
		disk := formatted(t, vfstest.NewMem())
		r, err := openStore(t, disk, testOptions()).Create(testChunk, dfs.Version(c.index))
		must(t, err)
		c.disks, c.replicas = append(c.disks, disk), append(c.replicas, r)
	}
	return c
}

func (c *snapshotChunk) mutate(m *Mutation) {
	c.m.apply(m)
	c.append(m)
}

func (c *snapshotChunk) append(m *Mutation) {
	for _, r := range c.replicas {
		must(c.t, r.SetCommitted(next(c.t, r, m)))
	}
}

func (c *snapshotChunk) configure() {
	c.index++
	for _, r := range c.replicas {
		must(c.t, r.SetVersion(dfs.Version(c.index), slices.Collect(maps.Keys(c.states))...))
	}
}

func (c *snapshotChunk) snapshot() dfs.Index {
	c.index++
	pin := c.index
	c.states[pin] = bytes.Clone(c.m.data)
	c.configure()
	return pin
}

// records returns the intact records of a replica's log.
func (c *snapshotChunk) records(replica int) (list []record) {
	o := c.replicas[replica].open
	must(c.t, o.log.eachIntact(fileHeaderSize, o.x.end, func(r record) bool {
		list = append(list, r)
		return true
	}))
	return list
}

// damage overwrites n bytes of a replica's log.
func (c *snapshotChunk) damage(replica int, at, n int64) {
	must(c.t, c.disks[replica].Corrupt(chunkFile(testChunk), func(b []byte) {
		copy(b[at:], bytes.Repeat([]byte{0xa5}, int(n)))
	}))
}

// find returns the nth record of a type in a replica's log, from 0.
func (c *snapshotChunk) find(replica int, typ recordType, nth int) *record {
	return &slices.DeleteFunc(c.records(replica), func(r record) bool { return r.typ != typ })[nth]
}

func (c *snapshotChunk) damageHeader(replica int, typ recordType, nth int) {
	c.damage(replica, c.find(replica, typ, nth).logOff+40, 4)
}

func (c *snapshotChunk) others(r *Replica) []*Replica {
	return slices.DeleteFunc(slices.Clone(c.replicas), func(other *Replica) bool { return other == r })
}

func (c *snapshotChunk) options(r *Replica) HeaderSources {
	return HeaderSources{ChunkSize: smallChunkSize, Headers: func(after, last dfs.Seq) (replies [][]byte, _ error) {
		for _, other := range c.others(r) {
			reply, err := other.Headers(after, last)
			must(c.t, err)
			replies = append(replies, reply)
		}
		return replies, nil
	}}
}

// readForRepair returns the results of the other replicas that can answer a read.
func (c *snapshotChunk) readForRepair(r *Replica, asOf dfs.Index, off, n int64) (results []*ReadResult) {
	for _, other := range c.others(r) {
		res, err := other.ReadAsOf(asOf, off, n)
		if _, damaged := errors.AsType[ScanError](err); damaged {
			must(c.t, other.RepairHeaders(c.options(other)))
			res, err = other.ReadAsOf(asOf, off, n)
		}
		if err == nil {
			results = append(results, res)
		}
	}
	return results
}

func (c *snapshotChunk) repair(r *Replica) error {
	opts := c.options(r)
	opts.Length = func(asOf dfs.Index) (int64, error) {
		for _, end := range c.readForRepair(r, asOf, smallChunkSize-1, 1) {
			for _, last := range c.readForRepair(r, asOf, max(0, end.Length-1), 1) {
				if last.Length == end.Length {
					return end.Length, nil
				}
			}
		}
		return 0, dfserr.ErrStateLost
	}
	must(c.t, r.RepairHeaders(opts))
	return r.Repair(c.t.Context(), func(asOf dfs.Index, off, n int64) ([]byte, error) {
		for _, res := range c.readForRepair(r, asOf, off, n) {
			return append(res.Data, make([]byte, n-int64(len(res.Data)))...), nil
		}
		return nil, dfserr.ErrStateLost
	})
}

func (c *snapshotChunk) repairAll() {
	c.t.Helper()
	for _, r := range c.replicas {
		must(c.t, errors.Join(c.repair(r), r.Verify(c.t.Context(), nil)))
		wantAsOf(c.t, r, 0, c.m.data)
	}
}

// unreadable returns the blocks of a snapshot that a replica cannot read. It fails the test if the
// replica returns wrong bytes, or the end of a state that is too long.
func (c *snapshotChunk) unreadable(r *Replica, pin dfs.Index) (blocks []int64) {
	c.t.Helper()
	want := c.states[pin]
	for off := int64(0); off < int64(len(want)); off += dfs.BlockSize {
		block := want[off:min(len(want), int(off)+dfs.BlockSize)]
		res, err := r.ReadAsOf(pin, off, int64(len(block)))
		if errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrStateLost) {
			blocks = append(blocks, off/dfs.BlockSize)
		} else if err != nil || !bytes.Equal(res.Data, block) {
			c.t.Fatalf("snapshot %d has wrong bytes at %d: %v", pin, off, err)
		}
	}
	if length, err := r.LengthAsOf(pin); err == nil && length != int64(len(want)) {
		if _, err := r.ReadAsOf(pin, length-1, 1); err == nil || length < int64(len(want)) {
			c.t.Fatalf("snapshot %d has %d bytes instead of %d, and reading the last returns %v", pin, length, len(want), err)
		}
	}
	return blocks
}

// wantLost checks which blocks each snapshot has lost in the first replica.
func (c *snapshotChunk) wantLost(want ...[]int64) {
	c.t.Helper()
	for i, pin := range slices.Sorted(maps.Keys(c.states)) {
		if got := c.unreadable(c.replicas[0], pin); !slices.Equal(got, want[i]) {
			c.t.Errorf("snapshot %d has lost the blocks %v, want %v", i, got, want[i])
		}
	}
}

// withTwoSnapshots writes the blocks 0, 2, 4 and 6, and leaves holes between them. After each of
// two snapshots it overwrites one of them: first 2, and then 4.
func withTwoSnapshots(t *testing.T, replicas int) *snapshotChunk {
	c := newSnapshotChunk(t, replicas)
	for i, block := range []int64{0, 2, 4, 6, 2, 4} {
		if i >= 4 {
			c.snapshot()
		}
		c.mutate(write(block*dfs.BlockSize, fill(byte(i), dfs.BlockSize)))
	}
	return c
}

func TestDamagedHeaderOfTheOnlyReplica(t *testing.T) {
	for name, tc := range map[string]struct {
		compacted     bool
		typ           recordType
		nth           int
		first, second []int64 // what the snapshots lose
	}{
		"the first write":              {typ: recWrite, nth: 0},
		"a write that was overwritten": {typ: recWrite, nth: 1, first: []int64{2}},
		"it may have changed any byte": {typ: recWrite, nth: 2, first: []int64{2, 4}, second: []int64{4}},
		"a write that still is live":   {typ: recWrite, nth: 3},
		"a write between snapshots":    {typ: recWrite, nth: 4},
		"the last write":               {typ: recWrite, nth: 5},
		"pins":                         {typ: recPins, nth: 1},
		"a base":                       {compacted: true, typ: recBase},
		"an extent that still is live": {compacted: true, typ: recExtent, nth: 3},
		"an extent of one snapshot":    {compacted: true, typ: recExtent, nth: 1, first: []int64{2}},
		"the last layer":               {compacted: true, typ: recLayer, nth: 2},
	} {
		t.Run(name, func(t *testing.T) {
			c := withTwoSnapshots(t, 1)
			if tc.compacted {
				compactAll(t, c.replicas[0])
			}
			c.damageHeader(0, tc.typ, tc.nth)
			c.repairAll()
			c.wantLost(tc.first, tc.second)
			if size := c.replicas[0].DiskBytes(); size > 2*smallChunkSize {
				t.Errorf("the repaired log has %d bytes", size)
			}
		})
	}
}

func TestReplicasSupplyDamagedHeaders(t *testing.T) {
	for name, damage := range map[string]func(c *snapshotChunk){
		"different headers": func(c *snapshotChunk) {
			c.damageHeader(0, recWrite, 3)
			c.damageHeader(1, recWrite, 2)
		},
		"the only good block lies behind a damaged header": func(c *snapshotChunk) {
			c.damage(0, c.find(0, recWrite, 1).payloadAt(), 4)
			c.damageHeader(1, recWrite, 3)
		},
		"the only good block has lost its header": func(c *snapshotChunk) {
			c.damage(1, c.find(1, recWrite, 1).payloadAt(), 4)
			c.damageHeader(0, recWrite, 1)
		},
		"different extents": func(c *snapshotChunk) {
			for i, r := range c.replicas {
				compactAll(c.t, r)
				c.damageHeader(i, recExtent, 1+i)
			}
		},
		"a write and an extent": func(c *snapshotChunk) {
			compactAll(c.t, c.replicas[1])
			c.damageHeader(0, recWrite, 1)
			c.damageHeader(1, recExtent, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := withTwoSnapshots(t, 2)
			damage(c)
			c.repairAll()
			c.wantLost(nil, nil)
		})
	}
}

// The present is longer than the snapshot, so a damaged write may have extended the chunk.
func TestLengthBehindADamagedHeader(t *testing.T) {
	for name, tc := range map[string]struct {
		replicas, damaged int
		want              int64
	}{
		"the write is live":          {replicas: 1, damaged: 1, want: 200},
		"another replica knows":      {replicas: 2, want: 200},
		"the surplus cannot be read": {replicas: 1, want: 300},
	} {
		t.Run(name, func(t *testing.T) {
			c := newSnapshotChunk(t, tc.replicas)
			c.mutate(write(0, fill(1, 100)))
			c.mutate(write(0, fill(2, 200)))
			pin := c.snapshot()
			c.mutate(write(200, fill(3, 100)))
			for _, other := range c.replicas[1:] {
				compactAll(t, other)
			}
			c.damageHeader(0, recWrite, tc.damaged)
			c.repairAll()
			c.wantLost(nil)
			if got, err := c.replicas[0].LengthAsOf(pin); got != tc.want || err != nil {
				t.Errorf("the snapshot has %d bytes, want %d: %v", got, tc.want, err)
			}
		})
	}
}

// A seed is in the snapshots below its version too.
func TestDamagedHeaderOfASeed(t *testing.T) {
	c := newSnapshotChunk(t, 1)
	seed := write(0, fill(1, 100))
	seed.Seed = true
	c.m.apply(seed)
	pin := c.snapshot()
	c.append(seed)
	c.mutate(write(100, fill(2, 100)))
	c.damageHeader(0, recWrite, 0)
	c.repairAll()
	wantAsOf(t, c.replicas[0], pin, c.states[pin])
}

func TestHeaderRepairWaitsForSilentReplicas(t *testing.T) {
	c := withTwoSnapshots(t, 1)
	c.mutate(write(7*dfs.BlockSize, fill(7, 100))) // This puts the snapshots' lengths in doubt.
	r := c.replicas[0]
	c.damageHeader(0, recWrite, 1)
	opts := c.options(r)
	opts.Length = func(dfs.Index) (int64, error) { return 0, dfserr.ErrUnavailable }
	wantErr(t, r.RepairHeaders(opts), dfserr.ErrUnavailable)
	opts.Length, opts.Headers = nil, func(_, _ dfs.Seq) ([][]byte, error) { return nil, dfserr.ErrUnavailable }
	wantErr(t, r.RepairHeaders(opts), dfserr.ErrUnavailable)
	wantErr(t, r.Compact(t.Context()), dfserr.ErrCorrupt)
}

func TestWritesAfterAHeaderRepair(t *testing.T) {
	c := withTwoSnapshots(t, 2)
	r := c.replicas[0]
	c.damageHeader(0, recWrite, 1)
	must(t, r.RepairHeaders(c.options(r)))
	c.snapshot()
	last := write(0, fill(9, 100))
	c.m.apply(last)
	next(t, r, last)
	c.wantLost(nil, nil, nil)
	wantErr(t, r.Compact(t.Context()), dfserr.ErrBusy)
	compactAll(t, r)
	c.wantLost(nil, nil, nil)
	wantAsOf(t, r, 0, c.m.data)
}

// Without its footer, such a log would be corrupt as a whole when it is opened again.
func TestLogWithADamagedHeaderReopens(t *testing.T) {
	c := withTwoSnapshots(t, 1)
	must(t, c.replicas[0].Sync())
	c.damageHeader(0, recWrite, 0)
	wantErr(t, c.replicas[0].Verify(t.Context(), nil), dfserr.ErrCorrupt)
	must(t, c.replicas[0].s.Close())
	c.replicas[0] = replica(t, openStore(t, c.disks[0], testOptions()), testChunk)
	c.repairAll()
	c.wantLost(nil, nil)
}

// step makes a random change. Each replica syncs, and perhaps compacts, at its own times.
func (c *snapshotChunk) step(rng *rand.Rand, compacts bool) {
	one := c.replicas[rng.IntN(len(c.replicas))]
	switch rng.IntN(16) {
	case 0, 1:
		c.snapshot()
	case 2:
		if pins := slices.Sorted(maps.Keys(c.states)); len(pins) > 0 {
			delete(c.states, pins[rng.IntN(len(pins))])
			c.configure()
		}
	case 3: // a snapshot is taken before the replicas have a truncation
		c.index++
		cut := &Mutation{Kind: KindTruncate, Off: rng.Int64N(int64(len(c.m.data)) + 1), TruncVersion: dfs.Version(c.index)}
		c.m.apply(cut)
		c.snapshot()
		c.append(cut)
	case 4: // a mutation that never commits
		seq := next(c.t, one, randomMutation(rng, 20_000))
		c.configure()
		must(c.t, one.DropAfter(seq-1))
	case 5:
		if compacts {
			compactAll(c.t, one)
		}
	case 6:
		must(c.t, one.Sync())
	case 7:
		for n := rng.IntN(30); n > 0 && len(c.m.data) < smallChunkSize-100; n-- {
			c.mutate(write(int64(len(c.m.data)), fill(byte(n), 1+rng.IntN(100))))
		}
	case 8:
		c.mutate(&Mutation{Kind: KindTruncate, Off: []int64{0, 5000, smallChunkSize}[rng.IntN(3)]})
	default:
		c.mutate(randomMutation(rng, 20_000))
	}
}

// Whatever is damaged, no read returns wrong bytes. If each header has survived in one of two
// replicas, nothing is lost.
func TestRandomDamageToHeaders(t *testing.T) {
	for seed := range suite.SeedRange(t, suite.Scale(t, 60, 400)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { damageRandomly(t, seed) })
	}
}

func damageRandomly(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 7))
	survives := seed%3 == 0
	c := newSnapshotChunk(t, 2)
	if !survives && rng.IntN(2) == 0 {
		c = newSnapshotChunk(t, 1)
	}
	for range 5 + rng.IntN(40) {
		c.step(rng, !survives)
	}
	if x := c.replicas[0].open.x; !x.pins.between(0, x.newest) {
		return
	}
	for i := range c.replicas {
		records := c.records(i)
		for range 1 + rng.IntN(3) {
			switch r := records[rng.IntN(len(records))]; {
			case !survives:
				c.damage(i, r.logOff+40, []int64{4, 512}[rng.IntN(2)])
			case int(r.seq)%2 == i:
				c.damage(i, r.logOff+40, 4)
			}
		}
	}
	for _, r := range c.replicas {
		must(t, r.RepairHeaders(c.options(r)))
		for pin := range c.states {
			c.unreadable(r, pin)
		}
	}
	for _, r := range c.replicas {
		err := c.repair(r)
		if _, presentIsLost := errors.AsType[IrreparableError](err); presentIsLost && !survives {
			continue
		}
		must(t, errors.Join(err, r.Verify(t.Context(), nil)))
		wantAsOf(t, r, 0, c.m.data)
		for pin, want := range c.states {
			if c.unreadable(r, pin); survives {
				wantAsOf(t, r, pin, want)
			}
		}
	}
}
