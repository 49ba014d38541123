package group

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each follower announces itself to the leader, to join the group and to keep its record current.

const (
	// announceEvery is how often a master checks whether the leader's record of it is current.
	announceEvery = time.Second
	// announceTimeout bounds one Announce call.
	announceTimeout = 2 * time.Second
	// refusalTimeout is how long a master is refused before it stops. A first refusal is not final,
	// because its own connections from before a restart may look like another master with its id.
	refusalTimeout = 10 * time.Second
	// A master without a leader logs that after noLeaderAfter, and then every noLeaderEvery.
	noLeaderAfter = 3 * time.Second
	noLeaderEvery = time.Minute
)

// AnnounceLoop announces this master while it is a follower.
func (n *Node) AnnounceLoop() {
	tick := time.NewTicker(announceEvery)
	defer tick.Stop()
	var refused, announcedAt time.Time
	reported := time.Now().Add(noLeaderAfter - noLeaderEvery)
	for {
		if err := n.saveAddresses(); err != nil {
			n.Log.Debug("cannot save the master addresses", "error", err)
		}
		err := n.announce(n.ctx, &announcedAt)
		switch {
		case n.ctx.Err() != nil:
		case !isRefusal(err):
			refused = time.Time{}
			if err != nil {
				n.Log.Debug("cannot register with the leader yet", "error", err)
			}
		case refused.IsZero():
			refused = time.Now()
			n.Log.Warn("the other masters reject this master", "error", err)
		case time.Since(refused) > refusalTimeout:
			n.stopRefused(err)
			return
		}
		n.reportNoLeader(&reported, err)
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// reportNoLeader logs what a master without a leader is waiting for. why is the error of its last
// announcement.
func (n *Node) reportNoLeader(reported *time.Time, why error) {
	switch {
	case n.Leads() || n.LeaderKnown() || n.IsSingleMaster():
		*reported = time.Now().Add(noLeaderAfter - noLeaderEvery)
	case time.Since(*reported) < noLeaderEvery || n.ctx.Err() != nil:
	case n.atRecordedAddress():
		*reported = time.Now()
		n.Log.Warn("no leader: waiting for a second master to form a quorum", "error", why)
	default:
		*reported = time.Now()
		n.Log.Warn("this master has a new address and is waiting for another master to accept it; "+
			"if two or three masters have moved, see 'dfs relocate'",
			"error", why)
	}
}

// announce sends this master's record and time, unless the leader has the record and a recent time.
// announcedAt is when this process last did so. A single master knows other masters only from
// before a restore, and must not join them.
func (n *Node) announce(ctx context.Context, announcedAt *time.Time) error {
	if n.Leads() || n.IsSingleMaster() {
		return nil
	}
	n.checkOwnDisk()
	n.moves.setLeaderKnown(n.LeaderKnown())
	if err := n.refreshExpelled(); err != nil {
		return err
	}
	all, err := n.Masters()
	if err != nil {
		return err
	}
	if divergedMaster(ByName(all)) == n.raft.ID() && !n.Votes() {
		return n.stopForResync()
	}
	if own := all[n.Dir.Identity.Node]; own != nil {
		if err := n.Dir.MarkFormatted(); err != nil {
			n.Fail(err)
			return err
		}
		if time.Since(*announcedAt) < sendTimeEvery && n.LeaderKnown() && proto.Equal(own, n.record(own)) {
			return nil
		}
	}
	others := maps.Clone(n.Addresses())
	delete(others, n.Dir.Identity.Node)
	seeds := slices.DeleteFunc(rpc.Addresses(n.Seeds, addrs(others, 0)), n.listensAt)
	if len(seeds) == 0 {
		return dfserr.Errorf(dfserr.ErrUnavailable, "no other master is known")
	}
	record := n.record(all[n.Dir.Identity.Node])
	err = resolver.New(resolver.Config{Seeds: seeds, Pool: n.Pool}).Try(ctx, func(ctx context.Context, addr string) error {
		return n.announceTo(ctx, addr, record)
	})
	if err == nil || isRefusal(err) {
		n.moves.refused.Store(err != nil)
	}
	if err == nil {
		*announcedAt = time.Now()
	}
	return err
}

// isRefusal reports whether the leader's reply to an announcement needs an operator's action.
func isRefusal(err error) bool {
	return errors.Is(err, dfserr.ErrServerConflict) || errors.Is(err, dfserr.ErrFormat)
}

// IsSingleMaster reports whether this master is the only member of its Raft group.
func (n *Node) IsSingleMaster() bool {
	all := n.raft.Members()
	return len(all) == 1 && all[0].ID == n.raft.ID()
}

// refreshExpelled makes a follower reject the members that its replicated state lists as expelled.
func (n *Node) refreshExpelled() error {
	if n.Authority == nil {
		return nil
	}
	v, err := n.FSM.View()
	if err != nil {
		return err
	}
	defer v.Close()
	_, err = n.Authority.ApplyExpulsions(v)
	return err
}

func (n *Node) announceTo(ctx context.Context, addr string, record *dfsv1.MasterRecord) error {
	if n.listensAt(addr) { // a follower redirected the call here
		return dfserr.Errorf(dfserr.ErrNotLeader, "this master")
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	conn, err := n.Pool.Get(addr)
	if err != nil {
		return err
	}
	var other peer.Peer
	sentAt := time.Now()
	reply, err := dfsv1.NewClusterClient(conn).Announce(ctx, &dfsv1.AnnounceRequest{
		ClusterId: uint64(n.Dir.Identity.Cluster), Master: n.Dir.Identity.Node, Record: record, Dialled: addr,
		TimeNs: n.Clock().UnixNano(), AuditLog: n.AuditLog(), Directories: n.directories(),
	}, grpc.Peer(&other))
	if ns := reply.GetTimeNs(); ns != 0 && time.Since(sentAt) <= announceTimeout && !n.raft.IsLeader() {
		n.Clocks.Follow(time.Unix(0, ns))
	}
	if err == nil || errors.Is(err, dfserr.ErrNotLeader) {
		if other.LocalAddr != nil {
			n.ownAddrs.source.Store(new(other.LocalAddr.String()))
		}
		n.moves.welcome.Store(true)
	}
	return err
}
