package replicatest

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has what the servers store. A fragment is a replica under the id of its stripe.

// Replica returns a copy of the state of the server's replica, or nil.
func (s *Server) Replica(id dfs.ChunkID) *dfsv1.ReplicaState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return proto.CloneOf(s.replicas[id])
}

// Put gives the server a replica with a copy of the state. nil removes the replica.
func (s *Server) Put(id dfs.ChunkID, state *dfsv1.ReplicaState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state == nil {
		delete(s.replicas, id)
		return
	}
	state = proto.CloneOf(state)
	state.Chunk, state.Server = uint64(id), uint64(s.ID)
	s.replicas[id] = state
}

// Edit changes a replica that the server has.
func (s *Server) Edit(id dfs.ChunkID, change func(*dfsv1.ReplicaState)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.replicas[id])
}

// Chunks returns the ids of the server's replicas in ascending order.
func (s *Server) Chunks() []dfs.ChunkID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.replicas))
}

// Fenced returns the highest version up to which this process has fenced a chunk, or 0. Deletions
// do not count.
func (s *Server) Fenced(id dfs.ChunkID) dfs.Version {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fenced[id]
}

// Holders returns the servers, running or not, that have a replica and have not discarded it.
func (c *Cluster) Holders(id dfs.ChunkID) (holders []dfs.ServerID) {
	for _, s := range c.Servers() {
		if r := s.Replica(id); r != nil && !r.GetDiscarded() {
			holders = append(holders, s.ID)
		}
	}
	return holders
}

// Valid returns the state of an intact replica with one mutation.
func Valid(version dfs.Version, length int64) *dfsv1.ReplicaState {
	return &dfsv1.ReplicaState{
		State: "valid", Version: uint64(version), LastVersion: uint64(version), Seq: 1, CommittedSeq: 1, Length: length, DiskBytes: length,
	}
}

// stripeOf describes the stripe that a request makes of a replica.
func stripeOf(r *dfsv1.ReplicaState, req *dfsv1.DescribeStripeRequest) *dfsv1.Stripe {
	data := int64(req.GetData())
	return &dfsv1.Stripe{
		Id: req.GetStripe(), Chunk: req.GetChunk(), Data: req.GetData(), Parity: req.GetParity(),
		FragmentBytes: (r.GetLength() + data - 1) / data, Crcs: make([]uint32, req.GetData()+req.GetParity()),
		Length: r.GetLength(), LastVersion: r.GetLastVersion(), LastSeq: r.GetSeq(), CutVersion: r.GetCutVersion(), Newest: r.GetLastVersion(),
	}
}

func (s *Server) putFragment(stripe *dfsv1.Stripe, index uint32, version dfs.Version) {
	state := Valid(version, stripe.GetFragmentBytes())
	state.Fragment = &dfsv1.FragmentHeader{Stripe: stripe, Index: index}
	s.Put(dfs.ChunkID(stripe.GetId()), state)
}
