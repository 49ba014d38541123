package rebuild

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/flaw"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// The chunkservers may hold a chunk in several forms: as replicas, and as any number of stripes,
// because an old form is deleted only after its conversion. This file chooses the form with which
// the chunk continues (docs/design/erasure-coding.md).

// FoundStripe describes the fragments of one stripe that the inventory found.
type FoundStripe struct {
	chunks.Stripe             // only the ID is set if no header is readable
	Chunk         dfs.ChunkID // 0 in that case
	Discarded     bool        // a server had marked its fragment as garbage
	marked        bool        // a fragment has the mark of a decode
	fragments     []fragment
}

// fragment is one server's log of a stripe.
type fragment struct {
	server  dfs.ServerID
	index   int // noIndex if the header is unreadable, or differs from most others
	intact  bool
	version dfs.Version // of the encode or the rebuild that stored it
}

const noIndex = -1

// Present reports whether a server has taken part in the inventory.
type Present func(dfs.ServerID) bool

// intact reports whether a log has no known damage.
func intact(s *dfsv1.ReplicaState) bool {
	return !flaw.Any(s, flaw.Corrupt|flaw.ReadOnly)
}

// NewFoundStripe describes a stripe by the header on which most of its fragments agree.
func NewFoundStripe(id dfs.ChunkID, states []*dfsv1.ReplicaState) FoundStripe {
	var common *dfsv1.Stripe
	most := 0
	for _, s := range states {
		m, n := s.GetFragment().GetStripe(), 0
		for _, other := range states {
			if proto.Equal(m, other.GetFragment().GetStripe()) {
				n++
			}
		}
		if n > most && describes(m, id) {
			common, most = m, n
		}
		if 2*most > len(states) {
			break
		}
	}
	found := FoundStripe{Stripe: schema.StripeOf(common), Chunk: dfs.ChunkID(common.GetChunk())}
	found.ID = id
	for _, s := range states {
		f := fragment{server: dfs.ServerID(s.GetServer()), index: noIndex, version: dfs.Version(s.GetVersion())}
		if h := s.GetFragment(); int(h.GetIndex()) < len(found.CRCs) && proto.Equal(h.GetStripe(), common) {
			f.index, f.intact = int(h.GetIndex()), intact(s)
		}
		found.fragments, found.marked = append(found.fragments, f), found.marked || flaw.Any(s, flaw.Former)
	}
	return found
}

// describes reports whether a message is a valid description of the stripe with an id.
func describes(m *dfsv1.Stripe, id dfs.ChunkID) bool {
	s, chunk := schema.StripeOf(m), dfs.ChunkID(m.GetChunk())
	return s.ID == id && chunk != 0 && chunk < id&^dfs.StripeBit && s.Code.Check() == nil && len(s.CRCs) == s.Code.Fragments() &&
		s.Length > 0 && s.Length <= min(dfs.MaxChunkSize, s.FragmentBytes*int64(s.Code.Data))
}

// AsRecorded reports whether the stripe is as its record lists it, as far as the present servers
// can tell: each of those has its own fragment intact, and no other server has one. They also
// prove that it was not decoded.
func (s *FoundStripe) AsRecorded(servers []dfs.ServerID, present Present) bool {
	expected := 0
	for _, server := range servers {
		if present(server) {
			expected++
		}
	}
	current := !s.marked && chunks.ProvesNoDecode(s.Code, expected)
	return current && len(s.fragments) == expected && !slices.ContainsFunc(s.fragments, func(f fragment) bool {
		return !f.intact || slices.Index(servers, f.server) != f.index
	})
}

// candidate is a stripe with a server for each of its fragments.
type candidate struct {
	chunks.Coding
	intact    int         // the number of different fragments that were found intact
	found     int         // the same, but with damaged ones
	encodedAt dfs.Version // a replica with a higher version is from after the encode
	marked    bool        // as in FoundStripe
}

func (c *candidate) readable() bool { return c.intact >= c.Code.Data }

// current reports whether the fragments prove that the chunk was not decoded.
func (c *candidate) current() bool { return !c.marked && chunks.ProvesNoDecode(c.Code, c.found) }

// withhold lists no server for any fragment.
func (c *candidate) withhold() {
	c.Servers, c.found = make([]dfs.ServerID, c.Code.Fragments()), 0
	for i := range c.Servers {
		c.Servers[i] = dfs.NoServer(i)
	}
}

// arrange lists a server for each fragment. recorded is the list in the backup, if it has one.
//
// A chunk report does not say which fragment a server has, so the leader would count a listed
// server that has another one as good. A fragment that was not found therefore keeps its recorded
// server only if that is present and has no other. Otherwise it gets dfs.NoServer. If its real
// server returns, repair finds a stray there, and asks for its index.
func (s *FoundStripe) arrange(recorded []dfs.ServerID, present Present) candidate {
	c := candidate{Coding: chunks.Coding{Stripe: s.Stripe, Servers: make([]dfs.ServerID, s.Code.Fragments())}, marked: s.marked}
	for i := range c.Servers {
		listed := dfs.NoServer(i)
		if i < len(recorded) && present(recorded[i]) {
			listed = recorded[i]
		}
		var copies []fragment
		for _, f := range s.fragments {
			if f.index == i {
				copies = append(copies, f)
			} else if f.index != noIndex && f.server == listed {
				listed = dfs.NoServer(i)
			}
		}
		if len(copies) == 0 {
			c.Servers[i] = listed
			continue
		}
		best := slices.MaxFunc(copies, func(a, b fragment) int {
			return cmp.Or(compareBools(a.intact, b.intact), cmp.Compare(a.version, b.version))
		})
		c.Servers[i], c.encodedAt = best.server, min(cmp.Or(c.encodedAt, best.version), best.version)
		if c.found++; best.intact {
			c.intact++
		}
	}
	return c
}

// candidates returns the stripes from which a chunk could continue. The one in its record is among
// them even if nothing is left of it, so that older replicas cannot take its place.
func candidates(rec *chunks.Record, stripes []FoundStripe, present Present) (list []candidate) {
	var recorded *candidate
	if rec.Coded != nil {
		recorded = &candidate{Coding: *rec.Coded}
		for _, server := range rec.Coded.Servers {
			if present(server) {
				recorded.found++
				recorded.intact++
			}
		}
	}
	for _, s := range stripes {
		switch {
		case recorded != nil && s.ID == recorded.ID:
			s.Stripe = recorded.Stripe
			*recorded = s.arrange(rec.Coded.Servers, present)
		default:
			list = append(list, s.arrange(nil, present))
		}
	}
	if recorded == nil {
		return list
	}
	recorded.encodedAt = rec.Version - 1 // a decode may have begun with the record's version
	return append(list, *recorded)
}

// Choose returns the form of a chunk that has its latest mutation, even if that form cannot be
// read: an error is better than older bytes. It returns false if there is no form at all.
//
// rec is the chunk's record in the backup, or nil. stripes may leave out the one that rec names, if
// it is AsRecorded.
func Choose(rec *chunks.Record, replicas []*dfsv1.ReplicaState, stripes []FoundStripe, present Present) (Found, bool) {
	if rec == nil {
		rec = &chunks.Record{Replication: dfs.DefaultReplication}
	}
	var replicated Found
	if len(replicas) > 0 {
		replicated = Newest(replicas)
	}
	list := candidates(rec, stripes, present)
	if len(list) == 0 {
		return replicated, len(replicas) > 0
	}
	c := slices.MaxFunc(list, func(a, b candidate) int {
		return cmp.Or(compareMutations(a.Last, b.Last), compareBools(a.readable(), b.readable()), cmp.Compare(a.ID, b.ID))
	})
	if len(replicas) > 0 && replicasWin(rec, replicas, &c) {
		return replicated, true
	}
	if !c.current() && !slices.ContainsFunc(replicas, c.confirmedBy) {
		c.withhold()
	}
	return Found{
		Stripe: &c.Stripe, Replicas: c.Servers, Length: c.Length, Written: true,
		WrittenAt: c.Last.Version, TruncatedAt: c.TruncateVersion, Stale: c.found < c.Code.Data,
	}, true
}

// confirmedBy reports whether a replica is from a decode of the stripe, and was not written since.
func (c *candidate) confirmedBy(s *dfsv1.ReplicaState) bool {
	return lastMutation(s) == c.Last && dfs.Version(s.GetVersion()) > c.encodedAt && !flaw.Any(s, flaw.Stale)
}

func lastMutation(s *dfsv1.ReplicaState) chunks.Mutation {
	return chunks.Mutation{Version: dfs.Version(s.GetLastVersion()), Seq: dfs.Seq(s.GetSeq())}
}

// replicasWin reports whether a chunk continues with its replicas instead of its best stripe.
//
// If both have the same bytes, a mistake in favor of the stripe is the cheaper one: the replicas
// then stay until the stripe is whole, whereas a stripe without a record is garbage at once.
func replicasWin(rec *chunks.Record, replicas []*dfsv1.ReplicaState, c *candidate) bool {
	var same []*dfsv1.ReplicaState
	for _, s := range replicas {
		last := lastMutation(s)
		switch order := compareMutations(last, c.Last); {
		case last.Seq == 0:
		case order > 0:
			return true
		case order == 0:
			same = append(same, s)
		}
	}
	good, stale, later, layered := 0, true, false, false
	for _, s := range same {
		stale, later = stale && flaw.Any(s, flaw.Stale), later || dfs.Version(s.GetVersion()) > c.encodedAt
		if intact(s) && !flaw.Any(s, flaw.Stale) {
			good++
			layered = layered || len(s.GetPins()) > 0 && !c.HasState(dfs.Index(s.GetPins()[0]))
		}
	}
	switch {
	case len(same) == 0, c.marked && !later: // replicas from before the encode prove no more than the stripe
		return false
	case !c.readable(), layered:
		return true
	case stale:
		return later // the chunk may have been written since, so it must wait for its other replicas
	case good < min(2, max(1, int(rec.Replication))):
		return false
	}
	return later || c.intact < c.Code.Fragments()
}

func compareMutations(a, b chunks.Mutation) int {
	return cmp.Or(cmp.Compare(a.Version, b.Version), cmp.Compare(a.Seq, b.Seq))
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
