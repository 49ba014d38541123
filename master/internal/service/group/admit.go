package group

import (
	"cmp"
	"context"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// How a master handles another master's announcement (announce.go).

// CheckDeployment rejects a server of another deployment. A server that names none belongs to the
// original, and not to a clone of it.
func (n *Node) CheckDeployment(ctx context.Context) error {
	if caller, _ := rpc.CallerDeployment(ctx); caller != n.Deployment {
		return rpc.WrongDeployment(caller, n.Deployment)
	}
	return nil
}

// Admit adds an announcing master to the Raft group, or updates its record.
func (l *Leader) Admit(ctx context.Context, r *dfsv1.AnnounceRequest) (*dfsv1.AnnounceReply, error) {
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	v, err := l.Read(ctx, 0)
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
	if err := l.learnAddress(ctx, all[l.ID], r.GetDialled()); err != nil {
		return nil, err
	}
	for id, other := range all {
		if id != r.GetMaster() && !other.GetRemoved() {
			others++
		}
	}
	if err := l.checkMove(FormatID(r.GetMaster()), known, r.GetRecord()); err != nil {
		return nil, err
	}
	switch {
	case r.GetRecord().GetLevel() < level:
		return nil, dfserr.Errorf(dfserr.ErrFormat,
			"the metadata is at apply level %d, but master %s supports levels up to %d: use a newer dfs",
			level, r.GetRecord().GetName(), r.GetRecord().GetLevel())
	case known.GetRemoved():
		return nil, dfserr.Errorf(dfserr.ErrServerConflict,
			"master %s was removed from this cluster: join it again with an empty directory", FormatID(r.GetMaster()))
	case known == nil && others >= maxMasters:
		return nil, dfserr.Errorf(dfserr.ErrServerConflict,
			"the cluster already has %d masters: remove one first (see 'dfs admin masters')", others)
	}
	r.Record.Noted = known.GetNoted()
	if !proto.Equal(known, r.GetRecord()) {
		if _, err := l.Propose(ctx, masterCommand(r.GetMaster(), r.GetRecord())); err != nil {
			return nil, err
		}
	}
	if known.GetRaftAddr() != r.GetRecord().GetRaftAddr() || known.GetSoftware() != r.GetRecord().GetSoftware() {
		l.Log.Info("master registered", "master", FormatID(r.GetMaster()),
			"name", r.GetRecord().GetName(), "addr", r.GetRecord().GetAddr(), "new", known == nil)
	}
	l.announcements.Store(r.GetMaster(), r)
	reply := l.exchangeTime(r)
	return reply, l.Raft.Add(ctx, FormatID(r.GetMaster()))
}

// checkMove rejects a master at a new address while its old address still answers, or until this
// leader has been in office long enough to know.
func (l *Leader) checkMove(id string, known, announced *dfsv1.MasterRecord) error {
	dialled := l.self.RaftAddr(id)
	if known == nil || dialled == "" || dialled == announced.GetRaftAddr() {
		return nil
	}
	for _, m := range l.Raft.Members() {
		if m.ID == id && time.Since(m.LastContact) < upToDateWithin {
			return dfserr.Errorf(dfserr.ErrServerConflict,
				"master %s is already running at %s (was its directory copied? To join this machine, "+
					"empty the directory. To run the clones as a separate cluster, see 'dfs relocate')",
				id, known.GetAddr())
		}
	}
	if time.Since(l.Started) < upToDateFor {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master %s may still be running at %s", id, known.GetAddr())
	}
	return nil
}

// CallerAddr returns the source address of a call, for AtHost.
func CallerAddr(ctx context.Context) string {
	return net.JoinHostPort(cmp.Or(rpc.CallerHost(ctx), "127.0.0.1"), "0")
}

// learnAddress records the address at which another server dialed this master, if the master's
// record has no host yet.
func (l *Leader) learnAddress(ctx context.Context, own *dfsv1.MasterRecord, dialled string) error {
	if !Hostless(own.GetAddr()) || !l.self.listensAt(dialled) {
		return nil
	}
	now := proto.CloneOf(own)
	now.Addr, now.RaftAddr = AtHost(own.GetAddr(), dialled), AtHost(own.GetRaftAddr(), dialled)
	_, err := l.Propose(ctx, masterCommand(l.ID, now))
	return err
}

// LearnFromChunkserver is learnAddress for a single master, which no other master dials. The
// recorded address lets it detect later that it has moved.
func (l *Leader) LearnFromChunkserver(ctx context.Context, all map[uint64]*dfsv1.MasterRecord) error {
	dialled := rpc.CalledAt(ctx)
	if len(all) != 1 || !Hostless(all[l.ID].GetAddr()) || rpc.IsLoopback(dialled) {
		return nil
	}
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return l.learnAddress(ctx, all[l.ID], dialled)
}
