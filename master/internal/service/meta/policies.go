package meta

import (
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The state machine gives new files and chunks the replication and the class of their storage
// policy. The leader must choose the servers earlier, so it predicts the policy. A wrong prediction
// only makes repair move the chunk, which is why these functions return no errors.

// predictPolicy returns what find says, or no policy. It reads nothing in a cluster without
// policies.
func (s *Service) predictPolicy(find func(v *fsm.View) fsm.Policy) fsm.Policy {
	if !s.FSM.MayHavePolicies() {
		return fsm.Policy{}
	}
	v, err := s.View()
	if err != nil {
		return fsm.Policy{}
	}
	defer v.Close()
	return find(v)
}

// policyOf predicts the policy of a file or a directory.
func (s *Service) policyOf(id dfs.InodeID) fsm.Policy {
	return s.predictPolicy(func(v *fsm.View) (p fsm.Policy) {
		if n, err := v.GetInode(id); err == nil {
			p, _ = v.PolicyOf(id, &n)
		}
		return p
	})
}

// policyOfCreated predicts the policy of the file that the last of some write-back changes creates.
// The earlier ones may create its directories.
func (s *Service) policyOfCreated(changes []*dfsv1.NameChange) fsm.Policy {
	return s.predictPolicy(func(v *fsm.View) fsm.Policy {
		dir := changes[len(changes)-1].GetInode()
		for i := len(changes) - 1; i >= 0; i-- {
			if r := changes[i].GetCreate(); r != nil && changes[i].GetInode() == dir {
				dir = r.GetParent().GetInode()
			}
		}
		p, _ := v.PolicyAt(dfs.InodeID(dir))
		return p
	})
}

// addReplication tells a client the replication of a file that it has created by write-back, unless
// that is the default, which the client has assumed.
func (s *Service) addReplication(reply *dfsv1.ChangeNamesReply, id dfs.InodeID) {
	if !s.FSM.MayHavePolicies() {
		return
	}
	if n, err := s.Inode(id); err == nil && n.Type() == namespace.TypeRegular && n.Replication != dfs.DefaultReplication {
		reply.Replications = append(reply.Replications, &dfsv1.FileReplication{Inode: uint64(id), Replication: n.Replication})
	}
}

// chunkCreated passes a new chunk to repair if it is not placed as it should be.
func (s *Service) chunkCreated(c *dfsv1.ChunkConfig) { s.replicas.Created(c, s.FSM.MayHavePolicies()) }

// hasFreeSpace reports whether the servers that may get a file's writes have some space free: those
// of the class for its new chunks, and of the classes that hold a chunk, which may be nil.
func (s *Service) hasFreeSpace(id dfs.InodeID, c *dfsv1.ChunkConfig, bytes int64) bool {
	holders := make([]dfs.ServerID, 0, dfs.MaxReplication)
	for _, r := range c.GetReplicas() {
		holders = append(holders, dfs.ServerID(r.GetServer()))
	}
	return s.replicas.Fleet.HasFreeSpace(s.policyOf(id).GetClass(), bytes, holders...)
}

// FinalizeSoon has the tail of a file finalized once it has no writer, and reports whether it has
// none now.
func (s *Service) FinalizeSoon(id dfs.InodeID) bool {
	closed := s.sessions.Writers(id) == 0
	if closed {
		s.openTails.add(id)
	}
	return closed
}
