package chunks

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file has the operations on erasure-coded chunks (docs/design/erasure-coding.md). A stripe
// has a record of its own, which lists the servers of its fragments as replicas. Whatever asks what
// a server should hold therefore finds fragments in the same way as replicas.

// Stripe describes the fragments of a coded chunk, and the log from which they were made.
type Stripe struct {
	ID            dfs.ChunkID
	Code          dfs.Code
	FragmentBytes int64    // the bytes of the chunk in one data fragment
	StateBytes    int64    // the length of the log's state, which is coded with the chunk
	CRCs          []uint32 // one for each fragment

	Length          int64       // the chunk's
	Last            Mutation    // the last mutation of the log
	TruncateVersion dfs.Version // of the last truncation that the master ordered and the log has
	Newest          dfs.Version // the highest effective version of the log
}

// HasState reports whether the stripe's bytes are the state of the chunk in a snapshot.
func (s *Stripe) HasState(snapshot dfs.Index) bool { return snapshot > dfs.Index(s.Newest) }

// Coding is what the record of a coded chunk has instead of replicas. It is never modified in
// place.
type Coding struct {
	Stripe
	Servers []dfs.ServerID // equal to the replicas in the stripe's record
}

// Fragments is the part of a record that only stripes have. It is never modified in place.
type Fragments struct {
	Chunk   dfs.ChunkID
	Data    int   // the number of data fragments
	Bytes   int64 // as Stripe.FragmentBytes; 0 until the stripe is complete
	PerRack int   // the most fragments that one rack should have; 0 means any number
}

// Members returns the servers that answer reads of the chunk: those of its replicas or of its
// fragments.
func (r *Record) Members() []dfs.ServerID {
	if r.Coded != nil {
		return r.Coded.Servers
	}
	return r.Replicas
}

// Replicated reports whether the record is that of a chunk with replicas, and so with a primary.
func (r *Record) Replicated() bool { return r.Coded == nil && r.Fragments == nil }

// Stored reports whether the servers in Replicas must have logs under the record's id. That is
// false for a coded chunk, whose stripe has them, and for a stripe that is still being built.
func (r *Record) Stored() bool { return r.Replicated() || r.Fragments != nil && r.Born }

// Copies returns the replicas that the chunk should have when it is not coded: the most that its
// file or one of its snapshots asks for.
func (r *Record) Copies() int { return int(max(1, r.Replication, r.SnapshotReplication())) }

// Needed returns how many of the servers in Replicas it takes to read the chunk.
func (r *Record) Needed() int {
	if r.Fragments != nil {
		return r.Fragments.Data
	}
	return 1
}

// StripeRecord returns the record that the stripe of a coded chunk has when it is created.
func (r *Record) StripeRecord(id dfs.ChunkID, perRack int) Record {
	return Record{
		Version: r.Version, Birth: dfs.Index(r.Version), Born: true, Replicas: r.Coded.Servers, Class: r.Class,
		Fragments: &Fragments{Chunk: id, Data: r.Coded.Code.Data, Bytes: r.Coded.FragmentBytes, PerRack: perRack},
	}
}

// AddCoded adds a coded chunk to the totals, or subtracts it if sign is -1. It does not count the
// stripe's record.
func (t *Totals) AddCoded(s *Stripe, sign int64) {
	t.CodedChunks += sign
	t.CodedBytes += sign * s.Length
	t.FragmentBytes += sign * s.FragmentBytes * int64(s.Code.Fragments())
}

// changeTotals applies change to the stored totals.
func changeTotals(tx Txn, change func(*Totals)) error {
	t, err := tx.ChunkTotals()
	if err == nil {
		change(&t)
		tx.SetChunkTotals(t)
	}
	return err
}

// expected reads a record, and returns ErrStaleVersion unless it has the given version.
func expected(tx Txn, id dfs.ChunkID, version dfs.Version) (Record, error) {
	r, err := get(tx, id)
	if err == nil && r.Version != version {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s has version %d, not %d", id, r.Version, version)
	}
	return r, err
}

// advance gives a record the command's version. Every new version except that of FinishEncode comes
// from here, and abandons an encode in progress, because the chunk may be written afterwards.
func (r *Record) advance(tx Txn, env Env) error {
	r.Version, r.NeedsActivation = dfs.Version(env.Index), r.Replicated()
	stripe := r.Encoding
	r.Encoding = 0
	return dropStripe(tx, env, stripe)
}

// dropStripe replaces the record of a stripe by a garbage record. It does nothing for the id 0.
func dropStripe(tx Txn, env Env, id dfs.ChunkID) error {
	if id == 0 {
		return nil
	}
	s, ok, err := tx.Chunk(id)
	if err != nil {
		return err
	}
	if !ok {
		return dfserr.Errorf(dfserr.ErrCorrupt, "stripe %s has no record", id)
	}
	g := Garbage{Replicas: s.Replicas, Version: s.Version, DeletedAt: env.Now}
	if !s.Born || env.Supersedes {
		g.DeletedAt = NotKept
	}
	tx.DeleteChunk(id)
	tx.SetGarbage(env.Index, id, g)
	return changeTotals(tx, func(t *Totals) { t.Stripes, t.Garbage = t.Stripes-1, t.Garbage+1 })
}

// dropCoding takes the stripe from a record, whether it is complete or not.
func (r *Record) dropCoding(tx Txn, env Env) error {
	coded, encoding := r.Coded, r.Encoding
	r.Coded, r.Encoding = nil, 0
	if coded == nil {
		return dropStripe(tx, env, encoding)
	}
	if err := changeTotals(tx, func(t *Totals) { t.AddCoded(&coded.Stripe, -1) }); err != nil {
		return err
	}
	return dropStripe(tx, env, coded.ID)
}

// RenewFrom is Renew for a chunk or a stripe that must have the given version. Errors: ErrNotExist,
// ErrStaleVersion.
func RenewFrom(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version) error {
	if _, err := expected(tx, id, expect); err != nil {
		return err
	}
	_, err := Renew(tx, env, id)
	return err
}

// Layout says where the fragments of a new stripe go.
type Layout struct {
	Servers []dfs.ServerID // one for each fragment
	Data    int            // this and the next field are as in Fragments
	PerRack int
	Class   string
}

// BeginEncode gives a chunk a new version and an incomplete stripe. Errors: ErrNotExist;
// ErrStaleVersion; ErrInvalid for an invalid layout or a chunk without replicas.
func BeginEncode(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version, l Layout) error {
	r, err := expected(tx, id, expect)
	if err != nil {
		return err
	}
	if err := (dfs.Code{Data: l.Data, Parity: len(l.Servers) - l.Data}).Check(); err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "encode chunk %s: %v", id, err)
	}
	switch err := checkReplicas(l.Servers); {
	case err != nil:
		return err
	case !r.Replicated():
		return dfserr.Errorf(dfserr.ErrInvalid, "encode chunk %s: it has no replicas", id)
	}
	if err := r.advance(tx, env); err != nil {
		return err
	}
	err = changeTotals(tx, func(t *Totals) {
		r.Encoding = t.NextChunk | dfs.StripeBit
		t.NextChunk++
		t.Stripes++
	})
	tx.SetChunk(id, r)
	tx.SetChunk(r.Encoding, Record{
		Version: r.Version, Birth: env.Index, Replicas: l.Servers, Class: l.Class, Fragments: &Fragments{Chunk: id, Data: l.Data, PerRack: l.PerRack},
	})
	return err
}

// FinishEncode replaces a chunk's replicas by its stripe. The replicas get no garbage record,
// because a later decode stores new ones under the same id. Errors: ErrNotExist; ErrStaleVersion;
// ErrInvalid if s is not the stripe that was begun; ErrBusy if the replicas may lack a seed or a
// truncation; ErrStateLost if a snapshot needs an earlier
// state of the chunk.
func FinishEncode(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version, s Stripe) error {
	r, err := expected(tx, id, expect)
	if err != nil {
		return err
	}
	begun, _, err := tx.Chunk(s.ID)
	switch n := s.Code.Fragments(); {
	case err != nil:
		return err
	case r.Encoding != s.ID || begun.Fragments == nil || begun.Fragments.Data != s.Code.Data || len(begun.Replicas) != n || len(s.CRCs) != n:
		return dfserr.Errorf(dfserr.ErrInvalid, "chunk %s is not being coded into stripe %s with the code %s", id, s.ID, s.Code)
	case !r.Born || len(r.Seed) > 0 || r.TruncateVersion != 0:
		return dfserr.Errorf(dfserr.ErrBusy, "encode chunk %s: its replicas have not been activated", id)
	case s.Length <= 0 || s.Length > 1<<r.ChunkSizeLog2 || s.FragmentBytes*int64(s.Code.Data) < s.Length:
		return dfserr.Errorf(dfserr.ErrInvalid, "stripe %s has %d bytes in fragments of %d", s.ID, s.Length, s.FragmentBytes)
	case len(r.Pins) > 0 && !s.HasState(r.Pins[0]):
		return dfserr.Errorf(dfserr.ErrStateLost, "stripe %s lacks the state of chunk %s in snapshot %d", s.ID, id, r.Pins[0])
	}
	r.Version, r.NeedsActivation, r.Encoding = dfs.Version(env.Index), false, 0
	r.Replicas, r.Joining, r.Class = nil, nil, begun.Class
	r.RequireNothing()
	r.Coded = &Coding{Stripe: s, Servers: begun.Replicas}
	tx.SetChunk(id, r)
	tx.SetChunk(s.ID, r.StripeRecord(id, begun.Fragments.PerRack))
	return changeTotals(tx, func(t *Totals) { t.AddCoded(&s, 1) })
}

// FinishDecode replaces a chunk's stripe by replicas in a class. Errors: ErrNotExist;
// ErrStaleVersion; ErrInvalid if the chunk is not coded; those of invalid replicas.
func FinishDecode(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version, replicas []dfs.ServerID, class string) error {
	r, err := expected(tx, id, expect)
	if err != nil {
		return err
	}
	if r.Coded == nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "decode chunk %s: it is not coded", id)
	}
	if err := checkReplicas(replicas); err != nil {
		return err
	}
	if err := r.dropCoding(tx, env); err != nil {
		return err
	}
	r.Replicas, r.Class = replicas, class
	err = r.advance(tx, env)
	tx.SetChunk(id, r)
	return err
}

// FinishRebuild records the server that now has one fragment of a stripe, and gives the stripe and
// its chunk a new version. Errors: ErrNotExist; ErrStaleVersion; ErrInvalid if there is no such
// fragment, or the server has another one.
func FinishRebuild(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version, index int, server dfs.ServerID) error {
	s, err := expected(tx, id, expect)
	if err != nil {
		return err
	}
	if s.Fragments == nil || !s.Born || index < 0 || index >= len(s.Replicas) {
		return dfserr.Errorf(dfserr.ErrInvalid, "%s is not a complete stripe with a fragment %d", id, index)
	}
	s.Replicas = slices.Clone(s.Replicas)
	s.Replicas[index] = server
	if err := checkReplicas(s.Replicas); err != nil {
		return err
	}
	r, _, err := tx.Chunk(s.Fragments.Chunk)
	if err != nil {
		return err
	}
	if r.Coded == nil || r.Coded.ID != id {
		return dfserr.Errorf(dfserr.ErrCorrupt, "stripe %s does not belong to its chunk %s", id, s.Fragments.Chunk)
	}
	r.Coded = &Coding{Stripe: r.Coded.Stripe, Servers: s.Replicas}
	r.Version, s.Version = dfs.Version(env.Index), dfs.Version(env.Index)
	tx.SetChunk(s.Fragments.Chunk, r)
	tx.SetChunk(id, s)
	return nil
}
