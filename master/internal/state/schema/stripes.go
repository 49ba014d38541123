package schema

import (
	"dfs/internal/dfs"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file converts the parts of a chunk's record that describe erasure coding.

// LevelPinFactors is the apply level that gave pins their replication factors. A restore that finds
// stripes may raise the level past it.
const LevelPinFactors = 15

// StripeProto returns the message for the stripe of a chunk. A stored record passes the chunk 0,
// because its key has the id.
func StripeProto(chunk dfs.ChunkID, s *chunks.Stripe) *dfsv1.Stripe {
	return &dfsv1.Stripe{
		Id: uint64(s.ID), Chunk: uint64(chunk), Data: uint32(s.Code.Data), Parity: uint32(s.Code.Parity),
		FragmentBytes: s.FragmentBytes, StateBytes: s.StateBytes, Crcs: s.CRCs, Length: s.Length,
		LastVersion: uint64(s.Last.Version), LastSeq: uint64(s.Last.Seq), CutVersion: uint64(s.TruncateVersion), Newest: uint64(s.Newest),
	}
}

// StripeOf is the inverse of StripeProto.
func StripeOf(m *dfsv1.Stripe) chunks.Stripe {
	return chunks.Stripe{
		ID: dfs.ChunkID(m.GetId()), Code: dfs.Code{Data: int(m.GetData()), Parity: int(m.GetParity())},
		FragmentBytes: m.GetFragmentBytes(), StateBytes: m.GetStateBytes(), CRCs: m.GetCrcs(), Length: m.GetLength(),
		Last:            chunks.Mutation{Version: dfs.Version(m.GetLastVersion()), Seq: dfs.Seq(m.GetLastSeq())},
		TruncateVersion: dfs.Version(m.GetCutVersion()), Newest: dfs.Version(m.GetNewest()),
	}
}

// withCoding adds the fields of a coded chunk or of a stripe to the message of a record.
func withCoding(m *dfsv1.ChunkRecord, r *chunks.Record) *dfsv1.ChunkRecord {
	m.Encoding = uint64(r.Encoding)
	if c := r.Coded; c != nil {
		m.Stripe, m.FragmentServers = StripeProto(0, &c.Stripe), dfs.Recast[uint64](c.Servers)
	}
	if f := r.Fragments; f != nil {
		m.Fragments = &dfsv1.StripeRecord{Chunk: uint64(f.Chunk), Data: uint32(f.Data), FragmentBytes: f.Bytes, PerRack: uint32(f.PerRack)}
	}
	return m
}

// withCodingOf is the inverse of withCoding.
func withCodingOf(r *chunks.Record, m *dfsv1.ChunkRecord) *chunks.Record {
	r.Encoding = dfs.ChunkID(m.GetEncoding())
	if s := m.GetStripe(); s != nil {
		r.Coded = &chunks.Coding{Stripe: StripeOf(s), Servers: ServerIDs(m.GetFragmentServers())}
	}
	if f := m.GetFragments(); f != nil {
		r.Fragments = &chunks.Fragments{Chunk: dfs.ChunkID(f.GetChunk()), Data: int(f.GetData()), Bytes: f.GetFragmentBytes(), PerRack: int(f.GetPerRack())}
	}
	return r
}
