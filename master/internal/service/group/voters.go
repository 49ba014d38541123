package group

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// groupEvery is how often the leader checks the other masters.
	groupEvery = 200 * time.Millisecond
	// A master is up to date if, for upToDateFor, it has always been heard within upToDateWithin
	// and has lagged by at most upToDateLag entries.
	upToDateWithin = time.Second
	upToDateLag    = 250
	upToDateFor    = 2 * time.Second
	// progressEvery is how often the leader records each master's log position while the log grows.
	progressEvery = time.Second
	maxMasters    = 4
)

// FormatID formats a master's id as Raft and operators know it.
func FormatID(id uint64) string { return fmt.Sprintf("%016x", id) }

// masterCommand returns a command that stores a master's record. A nil record removes the master
// permanently.
func masterCommand(id uint64, record *dfsv1.MasterRecord) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Master{Master: &dfsv1.MasterCommand{Master: id, Record: record}}}
}

// record returns this master's current record. A master that listens on all addresses has no host
// in it until it learns which one the others use.
func (n *Node) record(known *dfsv1.MasterRecord) *dfsv1.MasterRecord {
	name, _ := os.Hostname() // without a name, its address identifies it
	summed, sum := n.FSM.LatestHash()
	own := n.ownAddress(known)
	r := &dfsv1.MasterRecord{
		Name: name, Addr: AtHost(n.Addr, own), RaftAddr: AtHost(n.raft.Addr(), own),
		Deployment: string(n.Deployment), Level: fsm.Level, Software: n.Software,
		Noted: known.GetNoted(), Full: n.Space.Check() != nil, BackupNs: n.Dir.BackupReport().GetMadeAtNs(),
		Summed: uint64(summed), Sum: sum.Bytes(), Differs: n.differing(),
	}
	if at := n.Dir.RemoteBackupAt(); at.Unix() > 0 {
		r.RemoteBackupNs = at.UnixNano()
	}
	return r
}

// AtHost returns addr, with the host of other if addr has none.
func AtHost(addr, other string) string {
	_, port, err := net.SplitHostPort(addr)
	if err != nil || !Hostless(addr) {
		return addr
	}
	if known, _, err := net.SplitHostPort(other); err == nil {
		return net.JoinHostPort(known, port)
	}
	return net.JoinHostPort("", port)
}

// DefaultPort is the default port for Raft traffic.
const DefaultPort = "7401"

// RaftCandidates returns the candidate Raft addresses, best first. The previous port comes first,
// because the other masters dial it.
func (n *Node) RaftCandidates() []string {
	if n.RaftListen != "" {
		return []string{n.RaftListen}
	}
	host, own, _ := net.SplitHostPort(n.Listen) // Validate has checked it
	var addrs []string
	if _, last, err := net.SplitHostPort(n.Addresses()[n.Dir.Identity.Node].GetRaftAddr()); err == nil {
		addrs = append(addrs, net.JoinHostPort(host, last))
	}
	if n.Authority != nil && own != "0" {
		addrs = append(addrs, net.JoinHostPort(host, DefaultPort))
	}
	return append(addrs, net.JoinHostPort(host, "0"))
}

// Masters returns the records of all masters that have not been removed.
func (n *Node) Masters() (map[uint64]*dfsv1.MasterRecord, error) {
	v, err := n.FSM.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	all, err := v.Masters()
	for id, r := range all {
		if r.GetRemoved() {
			delete(all, id)
		}
	}
	return all, err
}

// NotLeader returns the ErrNotLeader with which a follower redirects callers.
func (n *Node) NotLeader() error {
	return dfserr.Redirected(dfserr.Errorf(dfserr.ErrNotLeader, "master %s", FormatID(n.Dir.Identity.Node)), n.redirect())
}

// redirect returns the masters' addresses for callers. A master that may be a clone returns none,
// because they would be the addresses of the original.
func (n *Node) redirect() dfserr.Redirect {
	all := n.Addresses()
	if len(all) == 1 && all[n.Dir.Identity.Node] != nil || !n.atRecordedAddress() {
		return dfserr.Redirect{}
	}
	to := dfserr.Redirect{Cluster: uint64(n.Dir.Identity.Cluster), Masters: addrs(all, 0)}
	if _, id := n.raft.Leader(); id != n.raft.ID() {
		to.Leader = ByName(all)[id].GetAddr()
	}
	return to
}

// addrs returns the masters' reachable addresses, with that of leads first.
func addrs(records map[uint64]*dfsv1.MasterRecord, leads uint64) (all []string) {
	for _, id := range slices.Sorted(maps.Keys(records)) {
		r := records[id]
		if Hostless(r.GetAddr()) || r.GetRemoved() {
			continue
		}
		if id == leads {
			all = slices.Insert(all, 0, r.GetAddr())
		} else {
			all = append(all, r.GetAddr())
		}
	}
	return all
}

// LeaderKnown reports whether this master knows another master as the leader.
func (n *Node) LeaderKnown() bool {
	_, id := n.raft.Leader()
	return id != "" && id != n.raft.ID()
}

// RecordedIndex returns the index up to which another master is known to have had the log.
func (n *Node) RecordedIndex(id string) dfs.Index {
	all, _ := n.Masters() // a failure of the store is handled elsewhere
	return dfs.Index(ByName(all)[id].GetNoted())
}

// ensureRecord commits the new leader's own record, and removes masters that have left the group.
func (n *Node) ensureRecord(ctx context.Context) error {
	all, err := n.Masters()
	if err != nil {
		return err
	}
	members, known := n.raft.Members(), all[n.Dir.Identity.Node]
	for id, r := range all {
		// A master without a recorded log position may be about to join. That cannot be so if this
		// leader has no record yet: it was restored from a backup, and all records are older.
		joining := r.GetNoted() == 0 && known != nil
		if joining || slices.ContainsFunc(members, func(o raftlog.Member) bool { return o.ID == FormatID(id) }) || id == n.Dir.Identity.Node {
			continue
		}
		n.Log.Warn("master is no longer in the Raft group, which may have been restored without it; do not start that master again",
			"master", FormatID(id), "name", r.GetName(), "addr", r.GetAddr())
		if err := n.ProposeFirst(ctx, masterCommand(id, nil)); err != nil {
			return err
		}
	}
	now := n.record(known)
	if proto.Equal(known, now) {
		return nil
	}
	return n.ProposeFirst(ctx, masterCommand(n.Dir.Identity.Node, now))
}

// refreshMasters updates MasterAddrs, and returns the records by Raft member id.
func (l *Leader) refreshMasters() (map[string]*dfsv1.MasterRecord, error) {
	v, err := l.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	records, err := v.Masters()
	if err != nil || len(records) == 1 {
		return nil, err
	}
	members := make(map[string]*dfsv1.MasterRecord)
	for id, r := range records {
		if !r.GetRemoved() {
			members[FormatID(id)] = r
		}
	}
	all := addrs(inDeploymentOnly(records, l.self.Deployment), l.ID)
	l.Masters.Store(&all)
	return members, nil
}

// upToDate maps each non-voter to the time since which it has kept up.
type upToDate map[string]time.Time

// keepsUp reports whether a member responds and lags only slightly behind the leader.
func (l *Leader) keepsUp(m raftlog.Member) bool {
	return time.Since(m.LastContact) < upToDateWithin && m.Last+upToDateLag >= l.Raft.Last()
}

// update refreshes u and returns the non-voters that are ready for a vote.
func (u upToDate) update(all []raftlog.Member, keepsUp func(raftlog.Member) bool) (ready []string) {
	now := time.Now()
	for _, m := range all {
		if m.Voter || !keepsUp(m) {
			delete(u, m.ID)
			continue
		}
		if since, ok := u[m.ID]; !ok {
			u[m.ID] = now
		} else if now.Sub(since) >= upToDateFor {
			ready = append(ready, m.ID)
		}
	}
	return ready
}

// lockGroup takes the lock that serializes changes to the masters' records and votes.
func (l *Leader) lockGroup(ctx context.Context) (unlock func(), err error) {
	select {
	case l.lock <- struct{}{}:
		return func() { <-l.lock }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Run keeps the number of voters odd, and records each master's log position.
func (l *Leader) Run(ctx context.Context) {
	tick := time.NewTicker(groupEvery)
	defer tick.Stop()
	seen, recorded := upToDate{}, progress{at: time.Now()}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		unlock, err := l.lockGroup(ctx)
		if err != nil {
			return
		}
		if err := l.adjustVoters(ctx, seen); err != nil && ctx.Err() == nil {
			l.Log.Warn("cannot update the set of voting masters", "error", err)
		}
		if err := l.recordProgress(ctx, &recorded); err != nil && ctx.Err() == nil {
			l.Log.Debug("cannot record the progress of the masters", "error", err)
		}
		unlock()
	}
}

// progress is the state of recordProgress between calls.
type progress struct {
	at      time.Time // of the last check
	own     dfs.Index // index of its own latest entry
	changed dfs.Index // last index of any other entry; its own entries need not be recorded in turn
}

// recordProgress commits how much of the log each master has on disk, so that a master that returns
// with less can be detected.
func (l *Leader) recordProgress(ctx context.Context, p *progress) error {
	if !l.MultiMaster.Load() && l.Disks.Load() == nil || time.Since(p.at) < progressEvery {
		return nil
	}
	all, committed := l.Raft.Members(), l.Raft.Committed()
	if p.at = time.Now(); committed > p.own {
		p.changed = committed
	}
	v, err := l.View()
	if err != nil {
		return err
	}
	records, err := v.Masters()
	v.Close()
	if err != nil {
		return err
	}
	for _, m := range all {
		id, err := strconv.ParseUint(m.ID, 16, 64)
		known := records[id]
		if err != nil || known == nil || known.GetRemoved() {
			continue
		}
		record := proto.CloneOf(known)
		if id == l.ID {
			record = l.self.record(known)
		}
		if known.GetNoted() < uint64(p.changed) {
			record.Noted = max(known.GetNoted(), uint64(min(m.Last, committed)))
		}
		if proto.Equal(record, known) {
			continue
		}
		res, err := l.Propose(ctx, masterCommand(id, record))
		if err != nil {
			return err
		}
		if committed++; dfs.Index(res.GetIndex()) == committed { // no other entry came in between
			p.own = committed
		}
	}
	return nil
}

// dismiss removes a master permanently. The caller holds the group lock.
func (l *Leader) dismiss(ctx context.Context, member string) error {
	id, err := strconv.ParseUint(member, 16, 64)
	if err == nil {
		err = l.Raft.Remove(ctx, member)
	}
	if err == nil { // if this fails, the next leader does it in ensureRecord
		_, err = l.Propose(ctx, masterCommand(id, nil))
	}
	return err
}

// displaced returns an unresponsive master at whose address a new master is ready, or "".
func displaced(records map[string]*dfsv1.MasterRecord, all []raftlog.Member, ready []string) string {
	for _, m := range all {
		same := func(id string) bool { return id != m.ID && records[id].GetAddr() == records[m.ID].GetAddr() }
		if time.Since(m.LastContact) > upToDateFor && slices.ContainsFunc(ready, same) {
			return m.ID
		}
	}
	return ""
}

func (l *Leader) adjustVoters(ctx context.Context, seen upToDate) error {
	all := l.Raft.Members()
	if len(all) == 1 && l.Disks.Load() == nil && !l.MultiMaster.Load() {
		return nil
	}
	records, err := l.refreshMasters()
	if err != nil {
		return err
	}
	if len(all) == 1 { // the group has shrunk to a single master
		l.Disks.Store(nil)
		l.MultiMaster.Store(false)
		l.CutOff.Store(false)
		return nil
	}
	if err := l.checkImpairment(ctx, records); err != nil {
		return err
	}
	if err := l.checkDisks(ctx, records, all); err != nil {
		return err
	}
	diverged, err := l.checkStates(ctx, records, all)
	if err != nil {
		return err
	}
	ready := slices.DeleteFunc(seen.update(all, l.keepsUp), func(id string) bool { return id == diverged })
	if old := displaced(records, all, ready); old != "" {
		l.Log.Info("new master replaces an unreachable master at the same address", "replaced", old, "addr", records[old].GetAddr())
		return l.dismiss(ctx, old)
	}
	var voters []string // other than the leader
	for _, m := range all {
		if m.Voter && m.ID != l.Raft.ID() {
			voters = append(voters, m.ID)
		}
	}
	switch {
	case len(voters) == 0 && len(ready) >= 2:
		if err := l.promote(ctx, ready[:2]...); err != nil {
			return err
		}
		l.Log.Info("the cluster has three voting masters and tolerates the failure of one")
	case len(voters) == 1 && len(ready) > 0:
		return l.promote(ctx, ready[0])
	case len(voters) == 1:
		return l.Raft.Demote(ctx, voters[0])
	}
	return nil
}

// promote gives members a vote. They have not witnessed the present intents, so it commits those
// first. The caller holds the group lock.
func (l *Leader) promote(ctx context.Context, members ...string) error {
	l.Promoting.Store(true)
	defer l.Promoting.Store(false)
	if err := l.endIntents(ctx); err != nil {
		return err
	}
	for _, id := range members {
		if err := l.Raft.Promote(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// Voters returns the masters that vote. The address of one that has no record is empty.
func (n *Node) Voters() (list []*dfsv1.Voter) {
	records := n.Addresses()
	for _, m := range n.voters() {
		id, _ := strconv.ParseUint(m.ID, 16, 64) // FormatID has made it
		list = append(list, &dfsv1.Voter{Master: id, Addr: records[id].GetAddr()})
	}
	return list
}

// voters returns the members that vote.
func (n *Node) voters() []raftlog.Member {
	return slices.DeleteFunc(n.raft.Members(), func(m raftlog.Member) bool { return !m.Voter })
}

// Votes reports whether this master is a voter.
func (n *Node) Votes() bool {
	return slices.ContainsFunc(n.raft.Members(), func(o raftlog.Member) bool { return o.Voter && o.ID == n.raft.ID() })
}
