package chunkserver

import (
	"slices"
	"sync"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// members maps chunkserver ids to addresses. Addresses come only from the master: from heartbeat
// replies, and from configurations in its other replies.
type members struct {
	mu   sync.Mutex
	addr map[dfs.ServerID]string // guarded by mu
}

// update applies the whole list or the changes that a heartbeat reply has.
func (m *members) update(reply *dfsv1.HeartbeatReply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.addr == nil || len(reply.GetMembers()) > 0 {
		m.addr = make(map[dfs.ServerID]string, len(reply.GetMembers()))
	}
	for _, s := range slices.Concat(reply.GetMembers(), reply.GetMemberChanges()) {
		if id := dfs.ServerID(s.GetServer()); s.GetAddr() == "" {
			delete(m.addr, id)
		} else {
			m.addr[id] = s.GetAddr()
		}
	}
}

// learn adds the addresses of a configuration that the master sent.
func (m *members) learn(list []*dfsv1.ServerAddr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.addr == nil {
		m.addr = make(map[dfs.ServerID]string, len(list))
	}
	for _, s := range list {
		if s.GetAddr() != "" {
			m.addr[dfs.ServerID(s.GetServer())] = s.GetAddr()
		}
	}
}

// knows reports whether the addresses of all the servers are known.
func (m *members) knows(ids []dfs.ServerID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		if m.addr[id] == "" {
			return false
		}
	}
	return true
}

// lookup returns a server's address, or ErrUnavailable if the master has not sent it.
func (m *members) lookup(id dfs.ServerID) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a := m.addr[id]; a != "" {
		return a, nil
	}
	return "", dfserr.Errorf(dfserr.ErrUnavailable, "address of chunkserver %s", id)
}

// list returns all members, for a master that knows fewer.
func (m *members) list() []*dfsv1.ServerAddr {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []*dfsv1.ServerAddr
	for id, addr := range m.addr {
		all = append(all, &dfsv1.ServerAddr{Server: uint64(id), Addr: addr})
	}
	return all
}

// learnAdmissions tells the guard, which must exist, whose certificates are no longer valid.
func (s *Server) learnAdmissions(reply *dfsv1.HeartbeatReply) {
	if reply.GetSameAdmissions() {
		return
	}
	least := make(map[auth.Admission]uint64, len(reply.GetAdmissions()))
	for _, a := range reply.GetAdmissions() {
		least[auth.Admission{Role: auth.Role(a.GetRole()), Name: a.GetName()}] = a.GetLeast()
	}
	s.guard.Expel(least)
}
