package fleet

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the two lists in heartbeat replies that grow with the cluster: the addresses of the
// chunkservers, and the admissions. The first reply of a stream has both in full. A stream delivers
// its replies in order or ends, so later replies need only say what has changed.

// memberList tracks changes of the chunkservers' addresses.
type memberList struct {
	version uint64              // number of changes so far
	log     []dfs.ServerID      // the servers of the latest changes, oldest first; at most maxMemberLog
	whole   []*dfsv1.ServerAddr // immutable; the list at this version, or nil if no reply has needed it
}

const maxMemberLog = 4096

// changed records that a server is new, has another address or was forgotten.
func (m *memberList) changed(id dfs.ServerID) {
	if len(m.log) == maxMemberLog {
		m.log = slices.Delete(m.log, 0, maxMemberLog/2)
	}
	m.version, m.log, m.whole = m.version+1, append(m.log, id), nil
}

// SentLists is what one heartbeat stream has been sent.
type SentLists struct {
	members    uint64 // the version of the member list; 0 before the first reply
	admissions *[]*dfsv1.Admission
}

// AddMembers adds to a reply what its stream lacks of the member list.
func (f *Fleet) AddMembers(reply *dfsv1.HeartbeatReply, sent *SentLists) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(time.Now())
	m := &f.members
	switch missed := m.version - sent.members; {
	case missed == 0:
	case sent.members != 0 && missed <= uint64(len(m.log)):
		reply.MemberChanges = f.addressesLocked(m.log[len(m.log)-int(missed):])
	default:
		if m.whole == nil {
			m.whole = f.addressesLocked(f.census.ids)
		}
		reply.Members = m.whole
	}
	sent.members = m.version
}

// addressesLocked returns the addresses of servers. That of a forgotten server is empty.
func (f *Fleet) addressesLocked(ids []dfs.ServerID) []*dfsv1.ServerAddr {
	list := make([]*dfsv1.ServerAddr, len(ids))
	for i, id := range ids {
		list[i] = &dfsv1.ServerAddr{Server: uint64(id)}
		if e := f.census.servers[id]; e != nil {
			list[i].Addr = e.Addr
		}
	}
	return list
}

// AddAdmissions adds the admissions to a reply, unless its stream already has them. list is
// immutable, and nil in a cluster without certificates.
func (sent *SentLists) AddAdmissions(reply *dfsv1.HeartbeatReply, list *[]*dfsv1.Admission) {
	switch {
	case list == nil:
	case list == sent.admissions:
		reply.SameAdmissions = true
	default:
		reply.Admissions = *list
	}
	sent.admissions = list
}

// AddVerdicts tells a server which disks and links its reads should avoid.
func (f *Fleet) AddVerdicts(reply *dfsv1.HeartbeatReply, id dfs.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	disks, links := f.state.Verdicts(id)
	reply.SlowDisks, reply.SlowLinks = disks, dfs.Recast[uint64](links)
}
