package chunks

import (
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

var fragmentServers = []dfs.ServerID{3, 4, 5}

// codingFixture is a file with one full chunk, which is being coded into stripe.
type codingFixture struct {
	*fixture
	id     dfs.ChunkID
	stripe Stripe
}

func newCodingFixture(t *testing.T) *codingFixture {
	x := &codingFixture{fixture: &fixture{t: t, m: newMem(), f: File{Inode: 7, ChunkSizeLog2: 20, Replication: 3}, env: Env{Index: 100}}}
	added, err := Add(x.m, x.next(), &x.f, 0, []dfs.ServerID{1, 2, 3}, 0)
	x.expect(nil, err)
	x.id = added.Chunk
	x.expect(nil, CommitLength(x.m, &x.f, Commit{Length: dfs.MiB, Chunk: x.id, Version: x.version(), Closing: true}))
	written := x.version()
	x.expect(nil, BeginEncode(x.m, x.next(), x.id, x.version(), Layout{Servers: fragmentServers, Data: 2, Class: "hdd"}))
	x.stripe = Stripe{
		ID: x.m.chunks[x.id].Encoding, Code: dfs.Code{Data: 2, Parity: 1}, FragmentBytes: dfs.MiB/2 + dfs.BlockSize,
		CRCs: []uint32{1, 2, 3}, Length: dfs.MiB, Newest: written,
	}
	return x
}

func (x *codingFixture) version() dfs.Version { return x.m.chunks[x.id].Version }

func (x *codingFixture) expect(want, got error) {
	x.t.Helper()
	if !errors.Is(got, want) {
		x.t.Fatalf("got error %v, want %v", got, want)
	}
}

func (x *codingFixture) finish() {
	x.t.Helper()
	x.expect(nil, FinishEncode(x.m, x.next(), x.id, x.version(), x.stripe))
}

// expectStripeGone checks that the last command has left only a garbage record of the stripe.
func (x *codingFixture) expectStripeGone() {
	x.t.Helper()
	_, exists := x.m.chunks[x.stripe.ID]
	g, t := x.m.garbage[x.env.Index][x.stripe.ID], x.m.totals
	if exists || !slices.Equal(g.Replicas, fragmentServers) || t.Stripes != 0 || t.CodedChunks != 0 || t.CodedBytes != 0 || t.FragmentBytes != 0 {
		x.t.Errorf("the stripe exists: %v, has the garbage record %+v, and the totals are %+v", exists, g, t)
	}
}

func TestStripeReplacesReplicasAndBack(t *testing.T) {
	x := newCodingFixture(t)
	x.finish()
	r, s := x.m.chunks[x.id], x.m.chunks[x.stripe.ID]
	if len(r.Replicas) > 0 || r.Stored() || r.NeedsActivation || !slices.Equal(r.Members(), fragmentServers) || r.Class != "hdd" {
		t.Errorf("coded chunk: %+v", r)
	}
	if !x.stripe.ID.IsStripe() || !s.Stored() || s.Needed() != 2 || s.Version != r.Version {
		t.Errorf("stripe %s: %+v", x.stripe.ID, s)
	}
	if got := x.m.totals; got.Chunks != 1 || got.Stripes != 1 || got.CodedBytes != dfs.MiB || got.FragmentBytes != 3*x.stripe.FragmentBytes || got.Garbage != 0 {
		t.Errorf("totals: %+v", got)
	}

	x.expect(dfserr.ErrStaleVersion, FinishDecode(x.m, x.next(), x.id, x.version()-1, []dfs.ServerID{5, 6}, "ssd"))
	x.expect(nil, FinishDecode(x.m, x.next(), x.id, x.version(), []dfs.ServerID{5, 6}, "ssd"))
	x.expectStripeGone()
	if r := x.m.chunks[x.id]; !r.Replicated() || !r.NeedsActivation || r.Version != dfs.Version(x.env.Index) || r.Class != "ssd" {
		t.Errorf("decoded chunk: %+v", r)
	}
	x.check()
}

// TestNewVersionAbandonsEncode: whatever lets the chunk change must delete its incomplete stripe.
func TestNewVersionAbandonsEncode(t *testing.T) {
	for name, change := range map[string]func(x *codingFixture) error{
		"renew": func(x *codingFixture) error { return RenewFrom(x.m, x.next(), x.id, x.version()) },
		"reconfigure": func(x *codingFixture) error {
			_, err := Reconfigure(x.m, x.next(), x.id, x.version(), []dfs.ServerID{1, 2})
			return err
		},
		"truncate": func(x *codingFixture) error {
			_, err := Truncate(x.m, x.next(), &x.f, 1000, 0)
			return err
		},
		"delete": func(x *codingFixture) error {
			_, err := Truncate(x.m, x.next(), &x.f, 0, 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			x := newCodingFixture(t)
			begun := x.version()
			x.expect(nil, change(x))
			x.expectStripeGone()
			if err := FinishEncode(x.m, x.next(), x.id, begun, x.stripe); err == nil {
				t.Error("the encode has finished nevertheless")
			}
			x.check()
		})
	}
}

func TestStripeMustHaveEveryPinnedState(t *testing.T) {
	x := newCodingFixture(t)
	r := x.m.chunks[x.id]
	r.Pin(dfs.Index(x.stripe.Newest))
	x.m.SetChunk(x.id, r)
	x.expect(dfserr.ErrStateLost, FinishEncode(x.m, x.next(), x.id, x.version(), x.stripe))
	x.stripe.Newest--
	x.finish()
}

func TestStripeIsNotTreatedAsReplicas(t *testing.T) {
	x := newCodingFixture(t)
	x.finish()
	for _, id := range []dfs.ChunkID{x.id, x.stripe.ID} {
		_, err := Reconfigure(x.m, x.next(), id, x.m.chunks[id].Version, fragmentServers[:2])
		x.expect(dfserr.ErrInvalid, err)
		if r, err := Renew(x.m, x.next(), id); err != nil || r.NeedsActivation {
			t.Errorf("%s after a new version: %+v, %v", id, r, err)
		}
	}
	_, err := GiveUp(x.m, x.next(), x.stripe.ID, x.m.chunks[x.stripe.ID].Version)
	x.expect(dfserr.ErrInvalid, err)
	_, err = Truncate(x.m, x.next(), &x.f, 1000, 0)
	x.expect(dfserr.ErrBusy, err)

	_, err = Truncate(x.m, x.next(), &x.f, 0, 0)
	x.expect(nil, err)
	x.expectStripeGone()
	if g := x.m.garbage[x.env.Index][x.id]; !slices.Equal(g.Replicas, fragmentServers) {
		t.Errorf("a truncation would fence %v, not the fragment servers", g.Replicas)
	}
	x.check()
}

func TestStripeKeepsOneServerForEachFragment(t *testing.T) {
	x := newCodingFixture(t)
	rebuild := func(index int, server dfs.ServerID) error {
		return FinishRebuild(x.m, x.next(), x.stripe.ID, x.m.chunks[x.stripe.ID].Version, index, server)
	}
	x.expect(dfserr.ErrInvalid, rebuild(0, 9)) // the stripe is incomplete
	x.finish()
	x.expect(dfserr.ErrInvalid, rebuild(0, 4))
	x.expect(dfserr.ErrInvalid, rebuild(3, 9))
	x.expect(nil, rebuild(1, 9))
	r, s, want := x.m.chunks[x.id], x.m.chunks[x.stripe.ID], []dfs.ServerID{3, 9, 5}
	if !slices.Equal(r.Members(), want) || !slices.Equal(s.Replicas, want) || r.Version != dfs.Version(x.env.Index) {
		t.Errorf("chunk %+v, stripe %+v", r, s)
	}
}

// A stripe that lacked a seed or a truncation would keep the wrong bytes for good.
func TestEncodeNeedsActivatedReplicas(t *testing.T) {
	for name, change := range map[string]func(*Record){
		"not born":             func(r *Record) { r.Born = false },
		"a pending seed":       func(r *Record) { r.Seed = []byte("x") },
		"a pending truncation": func(r *Record) { r.TruncateVersion, r.TruncateLength = r.Version, 1000 },
	} {
		t.Run(name, func(t *testing.T) {
			x := newCodingFixture(t)
			r := x.m.chunks[x.id]
			change(&r)
			x.m.SetChunk(x.id, r)
			x.expect(dfserr.ErrBusy, FinishEncode(x.m, x.next(), x.id, x.version(), x.stripe))
			_, err := RecordDone(x.m, x.id, Done{Born: true, SeedStored: true, TruncateVersion: r.TruncateVersion})
			x.expect(nil, err)
			x.finish()
		})
	}
}
