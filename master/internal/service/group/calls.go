package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/rpc"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// ListMasters returns the masters, with their roles and how far they lag.
func (l *Leader) ListMasters(ctx context.Context, _ *dfsv1.ListMastersRequest) (*dfsv1.ListMastersReply, error) {
	v, err := l.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	records, err := v.Masters()
	v.Close()
	if err != nil {
		return nil, err
	}
	return l.Describe(ctx, records), nil
}

// Describe adds what the leader knows from Raft to the masters' records. It does not wait for a
// quorum.
func (l *Leader) Describe(ctx context.Context, records map[uint64]*dfsv1.MasterRecord) *dfsv1.ListMastersReply {
	reply := &dfsv1.ListMastersReply{}
	differ, standings := differing(ByName(records)), l.self.standings()
	all := l.Raft.Members()
	last := uint64(0)
	for _, m := range all {
		last = max(last, uint64(m.Last))
	}
	for _, id := range slices.Sorted(maps.Keys(records)) {
		r := records[id]
		if r.GetRemoved() {
			reply.Removed++
			continue
		}
		announced := l.announced(id)
		one := &dfsv1.ListMastersReply_Master{
			Id: id, Name: r.GetName(), Addr: r.GetAddr(), Software: r.GetSoftware(), Level: r.GetLevel(),
			Behind: last, SilentMs: -1, Full: r.GetFull(), Differs: differ[FormatID(id)],
			Impaired: standings[FormatID(id)].impairment(), AuditLog: announced.GetAuditLog(), Directories: announced.GetDirectories(),
		}
		one.StateIndex, one.StateHash = r.GetSummed(), r.GetSum()
		for _, m := range all {
			if m.ID != FormatID(id) {
				continue
			}
			one.Leads, one.Votes, one.Behind = m.ID == l.Raft.ID(), m.Voter, last-uint64(m.Last)
			if one.Leads {
				one.Addr = AtHost(one.GetAddr(), rpc.CalledAt(ctx))
				one.Impaired = cmp.Or(one.GetImpaired(), standings.strandedEvidence())
				one.Full = l.Space.Check() != nil
			}
			if !m.LastContact.IsZero() {
				one.SilentMs = time.Since(m.LastContact).Milliseconds()
			}
		}
		reply.Masters = append(reply.Masters, one)
	}
	return reply
}

// findMaster finds a master by name, id or address.
func (l *Leader) findMaster(ctx context.Context, name string) (found *dfsv1.ListMastersReply_Master, refusal string, err error) {
	list, err := l.ListMasters(ctx, nil)
	if err != nil {
		return nil, "", err
	}
	name = strings.TrimSpace(name)
	n := 0
	for _, m := range list.GetMasters() {
		if isCalled(m, name) {
			found = m
			n++
		}
	}
	switch n {
	case 1:
		return found, "", nil
	case 0:
		return nil, fmt.Sprintf("there is no master %q: 'dfs admin masters' lists them", name), nil
	}
	return nil, fmt.Sprintf("%d masters are named %q: specify one by its id ('dfs admin masters' lists them)", n, name), nil
}

// isCalled reports whether name is a master's id, host name, address or host.
func isCalled(m *dfsv1.ListMastersReply_Master, name string) bool {
	return strings.EqualFold(name, FormatID(m.GetId())) || name == m.GetName() ||
		name == m.GetAddr() || hosts.Match(m.GetAddr(), name)
}

// RemoveMaster removes a master permanently, unless the others would have no quorum.
func (l *Leader) RemoveMaster(ctx context.Context, r *dfsv1.RemoveMasterRequest) (*dfsv1.RemoveMasterReply, error) {
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	m, refusal, err := l.findMaster(ctx, r.GetMaster())
	if err != nil || refusal != "" {
		return &dfsv1.RemoveMasterReply{Refusal: refusal}, err
	}
	if m.GetLeads() {
		return &dfsv1.RemoveMasterReply{Refusal: "it is the leader. Transfer the leadership first: 'dfs admin masters lead OTHER'"}, nil
	}
	id, spare := FormatID(m.GetId()), ""
	left, answer := 0, 0 // remaining voters, and how many of them respond
	for _, other := range l.Raft.Members() {
		switch {
		case other.ID == id:
		case other.Voter:
			left++
			if time.Since(other.LastContact) < upToDateWithin {
				answer++
			}
		case l.keepsUp(other):
			spare = other.ID
		}
	}
	switch {
	case answer <= left/2:
		return &dfsv1.RemoveMasterReply{Refusal: "too few of the remaining masters are reachable to form a quorum"}, nil
	case r.GetReplace() && spare == "":
		return &dfsv1.RemoveMasterReply{Refusal: "there is no up-to-date non-voting master to replace it. Join one ('dfs admin token master'), " +
			"and wait until 'dfs admin masters' shows that it is up to date"}, nil
	}
	ctx, release := l.Detach(ctx)
	defer release()
	if err = l.dismiss(ctx, id); err == nil && left == 2 && spare != "" {
		err = l.promote(ctx, spare)
	}
	return &dfsv1.RemoveMasterReply{}, err
}

// HandOver transfers the leadership. The only voter of a group first gives the target a vote, and
// then loses its own in the next leader's adjustVoters.
func (l *Leader) HandOver(ctx context.Context, r *dfsv1.HandOverRequest) (*dfsv1.HandOverReply, error) {
	unlock, err := l.lockGroup(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	id := ""
	if r.GetMaster() != "" {
		m, refusal, err := l.findMaster(ctx, r.GetMaster())
		if err != nil || refusal != "" || m.GetLeads() {
			return &dfsv1.HandOverReply{Refusal: refusal}, err
		}
		id = FormatID(m.GetId())
		if refusal, err := l.prepareSuccessor(ctx, id); err != nil || refusal != "" {
			return &dfsv1.HandOverReply{Refusal: refusal}, err
		}
	}
	err = l.self.Transfer(ctx, id)
	if errors.Is(err, dfserr.ErrBusy) {
		return &dfsv1.HandOverReply{Refusal: dfserr.Words(err) + ". The leader is unchanged; see 'dfs admin masters'"}, nil
	}
	return &dfsv1.HandOverReply{}, err
}

// prepareSuccessor returns why a master cannot become the leader, or gives it the vote that it
// needs. The caller holds the group lock.
func (l *Leader) prepareSuccessor(ctx context.Context, id string) (refusal string, err error) {
	var successor raftlog.Member
	voters := 0
	for _, m := range l.Raft.Members() {
		if m.ID == id {
			successor = m
		}
		if m.Voter {
			voters++
		}
	}
	switch {
	case successor.Voter:
		return "", nil
	case voters > 1:
		return "it is a non-voting master. 'dfs admin masters replace OLD' gives it the vote of another master", nil
	case !l.keepsUp(successor):
		return "it is unreachable or not up to date yet; see 'dfs admin masters'", nil
	}
	return "", l.promote(ctx, id)
}
