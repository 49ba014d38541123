package master

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// How a master handles another master's announcement (announce.go).

func (s clusterService) Announce(ctx context.Context, r *dfsv1.AnnounceRequest) (*dfsv1.AnnounceReply, error) {
	switch {
	case r.GetRecord() == nil || r.GetMaster() == 0:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a master announces itself without an id, or a record")
	case dfs.ClusterID(r.GetClusterId()) != s.ClusterID():
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster, "a master of cluster %s wants to join cluster %s", dfs.ClusterID(r.GetClusterId()), s.ClusterID())
	}
	if err := s.checkDeployment(ctx); err != nil {
		return nil, err
	}
	r.Record.Addr, r.Record.RaftAddr = atHost(r.GetRecord().GetAddr(), caller(ctx)), atHost(r.GetRecord().GetRaftAddr(), caller(ctx))
	reply, err := forwardDirect(ctx, s.Master, r, (*leader).admit)
	if errors.Is(err, dfserr.ErrNotLeader) {
		err = s.answerAnnouncement(masterID(r.GetMaster()), r.GetRecord())
	}
	return reply, err
}

// checkDeployment rejects a server of another deployment. A server of an earlier release names
// none, so only the original accepts it: it may belong to the cluster from which this one was
// cloned.
func (m *Master) checkDeployment(ctx context.Context) error {
	if caller, _ := rpc.CallerDeployment(ctx); caller != m.cfg.Deployment {
		return rpc.WrongDeployment(caller, m.cfg.Deployment)
	}
	return nil
}

// admit adds an announcing master to the Raft group, or updates its record.
func (l *leader) admit(ctx context.Context, r *dfsv1.AnnounceRequest) (*dfsv1.AnnounceReply, error) {
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, err
	}
	all, err := v.Masters()
	level, levelErr := v.Level()
	v.Close()
	if err != nil || levelErr != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "read the masters' records: %v %v", err, levelErr)
	}
	known, others := all[r.GetMaster()], 0
	if err := l.learnAddress(ctx, all[l.id], r.GetDialled()); err != nil {
		return nil, err
	}
	for id, other := range all {
		if id != r.GetMaster() && !other.GetRemoved() {
			others++
		}
	}
	if err := l.checkMove(masterID(r.GetMaster()), known, r.GetRecord()); err != nil {
		return nil, err
	}
	switch {
	case r.GetRecord().GetLevel() < level:
		return nil, dfserr.Errorf(dfserr.ErrFormat, "the metadata are of level %d, and the software of master %s knows levels up to %d: use a newer dfs",
			level, r.GetRecord().GetName(), r.GetRecord().GetLevel())
	case known.GetRemoved():
		return nil, dfserr.Errorf(dfserr.ErrServerConflict,
			"master %s was removed from this cluster: join it anew with an empty directory", masterID(r.GetMaster()))
	case known == nil && others >= maxMasters:
		return nil, dfserr.Errorf(dfserr.ErrServerConflict, "there are %d masters already: remove one first ('dfs admin masters')", others)
	}
	r.Record.Noted = known.GetNoted()
	if !proto.Equal(known, r.GetRecord()) {
		if _, err := l.propose(ctx, masterCommand(r.GetMaster(), r.GetRecord())); err != nil {
			return nil, err
		}
	}
	if known.GetRaftAddr() != r.GetRecord().GetRaftAddr() || known.GetSoftware() != r.GetRecord().GetSoftware() {
		l.log.Info("a master has come", "master", masterID(r.GetMaster()),
			"name", r.GetRecord().GetName(), "addr", r.GetRecord().GetAddr(), "new", known == nil)
	}
	if err := l.node.Add(ctx, masterID(r.GetMaster())); err != nil || !r.GetWantsLead() {
		return &dfsv1.AnnounceReply{}, err
	}
	return &dfsv1.AnnounceReply{}, l.returnLeadership(ctx, masterID(r.GetMaster()))
}

// checkMove rejects a master at a new address while its old address still answers, or until this
// leader has been in office long enough to know.
func (l *leader) checkMove(id string, known, announced *dfsv1.MasterRecord) error {
	dialled := l.raftAddr(id)
	if known == nil || dialled == "" || dialled == announced.GetRaftAddr() {
		return nil
	}
	for _, m := range l.node.Members() {
		if m.ID == id && time.Since(m.LastContact) < upToDateWithin {
			return dfserr.Errorf(dfserr.ErrServerConflict,
				"master %s runs at %s (was its directory copied? To have this machine join, empty it. To make a separate cluster of clones, see 'dfs relocate')",
				id, known.GetAddr())
		}
	}
	if time.Since(l.started) < upToDateFor {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master %s may still run at %s", id, known.GetAddr())
	}
	return nil
}

// returnLeadership transfers the leadership to a master that asks for it, if that one is an
// up-to-date voter (legacy_callers.go).
func (l *leader) returnLeadership(ctx context.Context, id string) error {
	for _, m := range l.node.Members() {
		if m.ID == id && m.Voter && l.keepsUp(m) {
			l.log.Info("the lead goes to the master that programs of earlier builds know", "master", id)
			return l.node.TransferLeadership(ctx, id)
		}
	}
	return nil
}

// caller returns the source address of a call, for atHost.
func caller(ctx context.Context) string {
	return net.JoinHostPort(cmp.Or(rpc.CallerHost(ctx), "127.0.0.1"), "0")
}

// learnAddress records the address at which another server dialed this master, if the master's
// record has no host yet.
func (l *leader) learnAddress(ctx context.Context, own *dfsv1.MasterRecord, dialled string) error {
	if !hostless(own.GetAddr()) || !l.listensAt(dialled) {
		return nil
	}
	now := proto.CloneOf(own)
	now.Addr, now.RaftAddr = atHost(own.GetAddr(), dialled), atHost(own.GetRaftAddr(), dialled)
	_, err := l.propose(ctx, masterCommand(l.id, now))
	return err
}

// learnFromChunkserver is learnAddress for a single master, which no other master dials. The
// recorded address lets it detect later that it has moved.
func (l *leader) learnFromChunkserver(ctx context.Context, all map[uint64]*dfsv1.MasterRecord) error {
	dialled := rpc.CalledAt(ctx)
	if len(all) != 1 || !hostless(all[l.id].GetAddr()) || rpc.IsLoopback(dialled) {
		return nil
	}
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return l.learnAddress(ctx, all[l.id], dialled)
}
