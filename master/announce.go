package master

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

// announceLoop announces this master while it is a follower.
func (m *Master) announceLoop() {
	tick := time.NewTicker(announceEvery)
	defer tick.Stop()
	var refused time.Time
	reported := time.Now().Add(noLeaderAfter - noLeaderEvery)
	for announced := false; ; {
		if err := m.saveAddresses(); err != nil {
			m.log.Debug("where the masters are is not kept", "error", err)
		}
		err := m.announce(m.ctx, &announced)
		switch {
		case m.ctx.Err() != nil:
		case !isRefusal(err):
			refused = time.Time{}
			if err != nil {
				m.log.Debug("the leading master does not know this one yet", "error", err)
			}
		case refused.IsZero():
			refused = time.Now()
			m.log.Warn("the other masters refuse this one", "error", err)
		case time.Since(refused) > refusalTimeout:
			m.stopRefused(err)
			return
		}
		m.reportNoLeader(&reported, err)
		select {
		case <-tick.C:
		case <-m.ctx.Done():
			return
		}
	}
}

// reportNoLeader logs what a master without a leader is waiting for. why is the error of its last
// announcement.
func (m *Master) reportNoLeader(reported *time.Time, why error) {
	switch {
	case m.Leads() || m.leaderKnown() || m.isSingleMaster():
		*reported = time.Now().Add(noLeaderAfter - noLeaderEvery)
	case time.Since(*reported) < noLeaderEvery || m.ctx.Err() != nil:
	case m.atRecordedAddress():
		*reported = time.Now()
		m.log.Warn("no master leads: this one waits for a second master", "error", why)
	default:
		*reported = time.Now()
		m.log.Warn("this master is at a new address, and waits for another one to accept that. If two or three masters have moved, see 'dfs relocate'",
			"error", why)
	}
}

// announce sends this master's record unless the leader has it already. announced says whether this
// process has announced itself yet; it must do so once, because the machine's address may have
// changed. A single master knows other masters only from before a restore, and must not join them.
func (m *Master) announce(ctx context.Context, announced *bool) error {
	if m.leader.Load() != nil || m.isSingleMaster() {
		return nil
	}
	m.checkOwnDisk()
	m.moves.setLeaderKnown(m.leaderKnown())
	if err := m.refreshExpelled(); err != nil {
		return err
	}
	all, err := m.masters()
	if err != nil {
		return err
	}
	if divergedMaster(byName(all)) == m.node.ID() && !m.Votes() {
		return m.stopForResync()
	}
	if own := all[m.dir.Identity.Node]; own != nil {
		if err := m.dir.MarkFormatted(); err != nil {
			m.fail(err)
			return err
		}
		if *announced && m.leaderKnown() && proto.Equal(own, m.record(own)) && !m.wantsLead() {
			return nil
		}
	}
	others := maps.Clone(m.addresses())
	delete(others, m.dir.Identity.Node)
	seeds := slices.DeleteFunc(rpc.Addresses(m.cfg.Masters, addrs(others, 0)), m.listensAt)
	if len(seeds) == 0 {
		return dfserr.Errorf(dfserr.ErrUnavailable, "no other master is known")
	}
	record := m.record(all[m.dir.Identity.Node])
	err = resolver.New(resolver.Config{Seeds: seeds, Pool: m.pool}).Try(ctx, func(ctx context.Context, addr string) error {
		return m.announceTo(ctx, addr, record)
	})
	if err == nil || isRefusal(err) {
		m.moves.refused.Store(err != nil)
	}
	*announced = *announced || err == nil
	return err
}

// isRefusal reports whether the leader's reply to an announcement needs an operator's action.
func isRefusal(err error) bool {
	return errors.Is(err, dfserr.ErrServerConflict) || errors.Is(err, dfserr.ErrFormat)
}

// isSingleMaster reports whether this master is the only member of its Raft group.
func (m *Master) isSingleMaster() bool {
	all := m.node.Members()
	return len(all) == 1 && all[0].ID == m.node.ID()
}

// refreshExpelled makes a follower reject the members that its replicated state lists as expelled.
func (m *Master) refreshExpelled() error {
	if m.authority == nil {
		return nil
	}
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	defer v.Close()
	_, err = m.authority.ApplyExpulsions(v)
	return err
}

func (m *Master) announceTo(ctx context.Context, addr string, record *dfsv1.MasterRecord) error {
	if m.listensAt(addr) { // a follower redirected the call here
		return dfserr.Errorf(dfserr.ErrNotLeader, "this master")
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	conn, err := m.pool.Get(addr)
	if err != nil {
		return err
	}
	var other peer.Peer
	_, err = dfsv1.NewClusterClient(conn).Announce(ctx, &dfsv1.AnnounceRequest{
		ClusterId: uint64(m.ClusterID()), Master: m.dir.Identity.Node, Record: record, Dialled: addr, WantsLead: m.wantsLead(),
	}, grpc.Peer(&other))
	if err == nil || errors.Is(err, dfserr.ErrNotLeader) {
		if other.LocalAddr != nil {
			m.ownAddrs.source.Store(new(other.LocalAddr.String()))
		}
		m.moves.welcome.Store(true)
	}
	return err
}
