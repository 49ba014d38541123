package rebuild

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

type states = []*dfsv1.ReplicaState

// stripeAt returns a 2+2 stripe of chunk 1 with a number, whose last mutation has a version.
func stripeAt(number dfs.ChunkID, written dfs.Version) chunks.Stripe {
	return chunks.Stripe{
		ID: number | dfs.StripeBit, Code: dfs.Code{Data: 2, Parity: 2}, FragmentBytes: 4096, CRCs: []uint32{1, 2, 3, 4},
		Length: 8000, Last: chunks.Mutation{Version: written, Seq: 7}, Newest: written,
	}
}

// fragmentsOn returns the states of a stripe's fragments, of which those on server 0 are missing.
// They were stored one version after the last mutation.
func fragmentsOn(s chunks.Stripe, servers ...uint64) (list states) {
	for i, server := range servers {
		if server != 0 {
			list = append(list, &dfsv1.ReplicaState{
				Server: server, Version: uint64(s.Last.Version) + 1,
				Fragment: &dfsv1.FragmentHeader{Stripe: schema.StripeProto(1, &s), Index: uint32(i)},
			})
		}
	}
	return list
}

func foundOn(s chunks.Stripe, servers ...uint64) FoundStripe {
	return NewFoundStripe(s.ID, fragmentsOn(s, servers...))
}

func replicasOn(version, written uint64, servers ...uint64) (list states) {
	for _, server := range servers {
		list = append(list, &dfsv1.ReplicaState{Server: server, Version: version, LastVersion: written, Seq: 7, Length: 8000})
	}
	return list
}

func with(list states, change func(*dfsv1.ReplicaState)) states {
	for _, s := range list {
		change(s)
	}
	return list
}

func codedAs(s chunks.Stripe, servers ...dfs.ServerID) *chunks.Record {
	return &chunks.Record{Version: s.Last.Version + 2, Replication: 3, Coded: &chunks.Coding{Stripe: s, Servers: servers}}
}

// below90 treats the servers from 90 on as lost.
func below90(id dfs.ServerID) bool { return id < 90 }

func TestChooseForm(t *testing.T) {
	first, again, newer := stripeAt(5, 10), stripeAt(6, 10), stripeAt(7, 20)
	whole := []FoundStripe{foundOn(first, 1, 2, 3, 4)}
	stale := func(s *dfsv1.ReplicaState) { s.Old = true }
	discarded := foundOn(first, 1, 2, 3, 4)
	discarded.Discarded = true
	const replicas = 0
	for name, c := range map[string]struct {
		rec        *chunks.Record
		replicas   states
		stripes    []FoundStripe
		want       dfs.ChunkID
		unreadable bool
	}{
		"coded after the backup":       {stripes: whole, want: first.ID},
		"coded and deleted":            {stripes: []FoundStripe{discarded}, want: first.ID},
		"as in the backup":             {rec: codedAs(first, 1, 2, 3, 4), want: first.ID},
		"as in the backup, 1 lost":     {rec: codedAs(first, 1, 2, 3, 91), want: first.ID},
		"as in the backup, 3 lost":     {rec: codedAs(first, 1, 92, 90, 91), want: first.ID, unreadable: true},
		"written since":                {rec: codedAs(first, 1, 2, 3, 4), replicas: replicasOn(15, 15, 1), want: replicas},
		"written under one version":    {replicas: with(replicasOn(10, 10, 1), func(s *dfsv1.ReplicaState) { s.Seq++ }), stripes: whole, want: replicas},
		"coded again":                  {rec: codedAs(first, 1, 2, 3, 4), stripes: []FoundStripe{foundOn(newer, 5, 6, 7, 0)}, want: newer.ID},
		"a remnant of a newer stripe":  {replicas: replicasOn(15, 15, 1, 2, 3), stripes: append(whole, foundOn(newer, 5)), want: newer.ID, unreadable: true},
		"nothing left but older bytes": {rec: codedAs(newer, 1, 2, 3, 4), replicas: replicasOn(10, 10, 5), stripes: []FoundStripe{foundOn(newer)}, want: newer.ID, unreadable: true},
		"nothing left but equal bytes": {rec: codedAs(first, 1, 2, 3, 4), replicas: replicasOn(10, 10, 5), stripes: []FoundStripe{foundOn(first)}, want: replicas},
		"an empty replica":             {replicas: states{{Server: 5, Version: 30, LastVersion: 30}}, stripes: whole, want: first.ID},

		"a finished encode":              {replicas: replicasOn(11, 10, 1, 2, 3), stripes: whole, want: first.ID},
		"an unfinished encode":           {replicas: replicasOn(11, 10, 1, 2, 3), stripes: []FoundStripe{foundOn(first, 1, 2, 3, 0)}, want: replicas},
		"one replica that was left":      {replicas: replicasOn(11, 10, 1), stripes: []FoundStripe{foundOn(first, 1, 2, 3, 0)}, want: first.ID},
		"a finished decode":              {replicas: replicasOn(15, 10, 1, 2, 3), stripes: whole, want: replicas},
		"an unfinished decode":           {replicas: replicasOn(15, 10, 1), stripes: whole, want: first.ID},
		"a decode to the only replica":   {rec: &chunks.Record{Replication: 1}, replicas: replicasOn(15, 10, 1), stripes: whole, want: replicas},
		"a backup during a decode":       {rec: codedAs(first, 1, 2, 3, 4), replicas: replicasOn(12, 10, 1, 2), want: replicas},
		"a stale disk, before an encode": {replicas: with(replicasOn(10, 10, 1), stale), stripes: whole, want: first.ID},
		"a stale disk, after a decode":   {replicas: with(replicasOn(15, 10, 1), stale), stripes: whole, want: replicas, unreadable: true},
		"corrupt replicas": {
			replicas: with(replicasOn(15, 10, 1, 2, 3), func(s *dfsv1.ReplicaState) { s.State = "corrupt" }), stripes: whole, want: first.ID,
		},
		"replicas with an older layer": {
			replicas: with(replicasOn(11, 10, 1), func(s *dfsv1.ReplicaState) { s.Pins = []uint64{8} }), stripes: whole, want: replicas,
		},
		"a change of the code":   {stripes: append(whole, foundOn(again, 5, 6, 7, 0)), want: again.ID},
		"a failed second encode": {stripes: append(whole, foundOn(again, 5, 0, 0, 0)), want: first.ID},
	} {
		f, ok := Choose(c.rec, c.replicas, c.stripes, below90)
		got := dfs.ChunkID(replicas)
		if f.Stripe != nil {
			got = f.Stripe.ID
		}
		if !ok || got != c.want || f.Stale != c.unreadable || f.Length != 8000 {
			t.Errorf("%s: stripe %s, want %s: %+v", name, got, c.want, f)
		}
	}
	if f, ok := Choose(&chunks.Record{}, nil, nil, below90); ok {
		t.Errorf("a chunk of which nothing is left: %+v", f)
	}
}

func TestServersOfFragments(t *testing.T) {
	s, other := stripeAt(5, 10), stripeAt(5, 9)
	none := dfs.NoServer
	rebuilt := func(s *dfsv1.ReplicaState) { s.Version = 50 }
	headless := func(s *dfsv1.ReplicaState) { s.Fragment = nil }
	for name, c := range map[string]struct {
		recorded   []dfs.ServerID
		found      states
		want       []dfs.ServerID
		asRecorded bool
	}{
		"unchanged":            {[]dfs.ServerID{4, 3, 2, 1}, fragmentsOn(s, 4, 3, 2, 1), []dfs.ServerID{4, 3, 2, 1}, true},
		"a server is lost":     {[]dfs.ServerID{1, 90, 3, 4}, fragmentsOn(s, 1, 0, 3, 4), []dfs.ServerID{1, 90, 3, 4}, true},
		"new, with one absent": {nil, fragmentsOn(s, 1, 2, 0, 4), []dfs.ServerID{1, 2, none(2), 4}, false},
		"rebuilt elsewhere":    {[]dfs.ServerID{1, 90, 3, 4}, fragmentsOn(s, 1, 7, 3, 4), []dfs.ServerID{1, 7, 3, 4}, false},
		"swapped":              {[]dfs.ServerID{1, 2, 3, 4}, fragmentsOn(s, 2, 1, 3, 4), []dfs.ServerID{2, 1, 3, 4}, false},
		"a disk was replaced":  {[]dfs.ServerID{1, 2, 3, 4}, fragmentsOn(s, 1, 0, 3, 4), []dfs.ServerID{1, 2, 3, 4}, false},
		"a lost server may have another fragment": {
			[]dfs.ServerID{1, 2, 90, 4}, fragmentsOn(s, 1, 7, 0, 4), []dfs.ServerID{1, 7, none(2), 4}, false,
		},
		"a listed server has another fragment": {
			[]dfs.ServerID{1, 2, 3, 4}, fragmentsOn(s, 2, 0, 3, 4), []dfs.ServerID{2, none(1), 3, 4}, false,
		},
		"a listed server has a second copy of another": {
			[]dfs.ServerID{1, 2, 3, 4}, append(with(fragmentsOn(s, 1, 0, 3, 4), rebuilt), fragmentsOn(s, 2)...), []dfs.ServerID{1, none(1), 3, 4}, false,
		},
		"moved, and not yet deleted": {
			[]dfs.ServerID{1, 2, 3, 4}, append(fragmentsOn(s, 1, 2, 3, 4), with(fragmentsOn(s, 7), rebuilt)...), []dfs.ServerID{7, 2, 3, 4}, false,
		},
		"the later copy is corrupt": {
			nil, append(fragmentsOn(s, 1, 2, 3, 4), with(fragmentsOn(s, 7), func(s *dfsv1.ReplicaState) { s.Version, s.State = 50, "corrupt" })...),
			[]dfs.ServerID{1, 2, 3, 4},
			false,
		},
		"an unreadable header": {
			[]dfs.ServerID{1, 2, 3, 4}, append(with(fragmentsOn(s, 1), headless), fragmentsOn(s, 0, 2, 3, 4)...), []dfs.ServerID{1, 2, 3, 4}, false,
		},
		"a header that differs":      {nil, append(fragmentsOn(other, 1), fragmentsOn(s, 0, 2, 3, 4)...), []dfs.ServerID{none(0), 2, 3, 4}, false},
		"an index beyond the stripe": {nil, fragmentsOn(s, 1, 2, 3, 0, 5), []dfs.ServerID{1, 2, 3, none(3)}, false},
	} {
		var rec *chunks.Record
		if c.recorded != nil {
			rec = codedAs(s, c.recorded...)
		}
		stripes := []FoundStripe{NewFoundStripe(s.ID, c.found)}
		asRecorded := stripes[0].AsRecorded(c.recorded, below90)
		if asRecorded {
			stripes = nil
		}
		if f, _ := Choose(rec, nil, stripes, below90); asRecorded != c.asRecorded || !slices.Equal(f.Replicas, c.want) || f.WrittenAt != 10 {
			t.Errorf("%s: as recorded %v, %+v, want the servers %v", name, asRecorded, f, c.want)
		}
	}
}

func TestInvalidHeadersNameNoChunk(t *testing.T) {
	s := stripeAt(5, 10)
	for name, spoil := range map[string]func(*dfsv1.Stripe){
		"another stripe":    func(m *dfsv1.Stripe) { m.Id++ },
		"a later chunk":     func(m *dfsv1.Stripe) { m.Chunk = 6 },
		"no code":           func(m *dfsv1.Stripe) { m.Data, m.Parity = 4, 0 },
		"too few checksums": func(m *dfsv1.Stripe) { m.Crcs = m.GetCrcs()[1:] },
		"too long":          func(m *dfsv1.Stripe) { m.Length = 9000 },
	} {
		list := with(fragmentsOn(s, 1, 2, 3, 4), func(s *dfsv1.ReplicaState) { spoil(s.GetFragment().GetStripe()) })
		if found := NewFoundStripe(s.ID, list); found.Chunk != 0 {
			t.Errorf("%s: %+v", name, found)
		}
	}
}

func TestRackLimitOfNewStripe(t *testing.T) {
	racks := map[dfs.ServerID]string{1: "a", 2: "a", 3: "a", 4: "b", 5: "b", 6: "c"}
	for _, c := range []struct {
		racks   map[dfs.ServerID]string
		servers []dfs.ServerID
		want    int
	}{
		{map[dfs.ServerID]string{1: "", 2: "", 3: ""}, []dfs.ServerID{1, 2, 3}, 0},
		{racks, []dfs.ServerID{1, 4, 6}, 1},
		{racks, []dfs.ServerID{1, 2, 3, 4}, 3},
		{racks, []dfs.ServerID{1, 4, dfs.NoServer(2), dfs.NoServer(3)}, 2},
	} {
		if got := (&Restoration{Racks: c.racks}).perRack(c.servers); got != c.want {
			t.Errorf("%v: the limit is %d, want %d", c.servers, got, c.want)
		}
	}
}
