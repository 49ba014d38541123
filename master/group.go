package master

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

// The group of masters: one, or three of which any one may fail. Each announces itself to the
// leader, which takes it in as one that copies everything, and gives the second and the third their
// votes together: of two, both would be needed. A fourth is a spare, until it gets the vote of one
// that goes.

const (
	// groupEvery is how often the leader looks at the others.
	groupEvery = 200 * time.Millisecond
	// A master is up to date when it has been heard within upToDateWithin, and has lacked at most
	// upToDateLag entries, for upToDateFor.
	upToDateWithin = time.Second
	upToDateLag    = 250
	upToDateFor    = 2 * time.Second
	// progressEvery is how often it is noted what each has on its disk, while there are changes.
	progressEvery = time.Second
	// maxMasters is how many there may be.
	maxMasters = 4
)

// masterID writes a master's id as the log and people know it.
func masterID(id uint64) string { return fmt.Sprintf("%016x", id) }

// masterCommand notes what is known of a master; nil removes it for good.
func masterCommand(id uint64, record *dfsv1.MasterRecord) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Master{Master: &dfsv1.MasterCommand{Master: id, Record: record}}}
}

// record is what the others are to know of this master. One that listens on all addresses has no
// host until it has learned which the others use.
func (m *Master) record(known *dfsv1.MasterRecord) *dfsv1.MasterRecord {
	name, _ := os.Hostname() // without one it is known by its address
	summed, sum := m.fsm.Sum()
	own := m.ownAddress(known)
	r := &dfsv1.MasterRecord{
		Name: name, Addr: atHost(m.Addr(), own), RaftAddr: atHost(m.node.Addr(), own), Deployment: string(m.cfg.Deployment), Level: fsm.Level, Software: m.cfg.Software,
		Noted: known.GetNoted(), Full: m.space.Check() != nil, BackupNs: m.dir.backups.report().GetMadeAtNs(),
		Summed: uint64(summed), Sum: sum.Bytes(), Differs: m.differing(),
	}
	if !m.isSingleMaster() {
		r.Only = m.legacy.summary()
	}
	return r
}

// atHost returns an address with the host of another one, when it has none.
func atHost(addr, other string) string {
	_, port, err := net.SplitHostPort(addr)
	if err != nil || !hostless(addr) {
		return addr
	}
	if known, _, err := net.SplitHostPort(other); err == nil {
		return net.JoinHostPort(known, port)
	}
	return net.JoinHostPort("", port)
}

// RaftPort is where masters that other machines can join listen for one another.
const RaftPort = "7401"

// raftListen returns where to listen for other masters, best first: they look where this one was
// last time.
func (m *Master) raftListen() []string {
	if m.cfg.RaftListen != "" {
		return []string{m.cfg.RaftListen}
	}
	host, own, _ := net.SplitHostPort(m.cfg.Listen) // Validate has checked it
	var addrs []string
	if _, last, err := net.SplitHostPort(m.addresses()[m.dir.ident.Node].GetRaftAddr()); err == nil {
		addrs = append(addrs, net.JoinHostPort(host, last))
	}
	if m.cfg.KeyDir != "" && own != "0" {
		addrs = append(addrs, net.JoinHostPort(host, RaftPort))
	}
	return append(addrs, net.JoinHostPort(host, "0"))
}

// masters returns the records of the masters that there are.
func (m *Master) masters() (map[uint64]*dfsv1.MasterRecord, error) {
	v, err := m.fsm.View()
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

// notLeading is what callers are told while another master leads, or may.
func (m *Master) notLeading() error {
	return dfserr.Redirected(dfserr.Errorf(dfserr.ErrNotLeader, "master %s", masterID(m.dir.ident.Node)), m.redirect())
}

// redirect tells callers where the other masters are. A master that may be a clone tells nothing:
// the addresses would be those of the original.
func (m *Master) redirect() dfserr.Redirect {
	all := m.addresses()
	if len(all) == 1 && all[m.dir.ident.Node] != nil || !m.atRecordedAddress() {
		return dfserr.Redirect{}
	}
	to := dfserr.Redirect{Cluster: uint64(m.ClusterID()), Masters: addrs(all, 0)}
	if _, id := m.node.Leader(); id != m.node.ID() {
		to.Leader = byName(all)[id].GetAddr()
	}
	return to
}

// addrs returns where masters are that others can reach; the leading one first, if it is given.
func addrs(records map[uint64]*dfsv1.MasterRecord, leads uint64) (all []string) {
	for _, id := range slices.Sorted(maps.Keys(records)) {
		r := records[id]
		if hostless(r.GetAddr()) || r.GetRemoved() {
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

// leaderKnown reports whether this master hears one that leads.
func (m *Master) leaderKnown() bool {
	_, id := m.node.Leader()
	return id != "" && id != m.node.ID()
}

// recordedIndex returns up to where another master is known to have had the log.
func (m *Master) recordedIndex(id string) dfs.Index {
	all, _ := m.masters() // the store's failure is noticed where it matters
	return dfs.Index(byName(all)[id].GetNoted())
}

// ensureRecord has the state know this master, which leads.
func (m *Master) ensureRecord(ctx context.Context) error {
	all, err := m.masters()
	if err != nil {
		return err
	}
	members := m.node.Members()
	for id, r := range all {
		// One that has never had the log is about to join.
		if r.GetNoted() == 0 || slices.ContainsFunc(members, func(n raftlog.Member) bool { return n.ID == masterID(id) }) || id == m.dir.ident.Node {
			continue
		}
		m.log.Warn("a master is not in the group any more, which may have been restored without it: it must not start again", "master", masterID(id), "name", r.GetName(), "addr", r.GetAddr())
		if err := m.proposeFirst(ctx, masterCommand(id, nil)); err != nil {
			return err
		}
	}
	known := all[m.dir.ident.Node]
	now := m.record(known)
	if proto.Equal(known, now) {
		return nil
	}
	return m.proposeFirst(ctx, masterCommand(m.dir.ident.Node, now))
}

// masterAddrs returns the addresses of all masters, nil where there is one.
func (l *leader) masterAddrs() []string {
	if all := l.masters.Load(); all != nil {
		return *all
	}
	return nil
}

// refreshMasters keeps where up to date, and returns the records by member.
func (l *leader) refreshMasters() (map[string]*dfsv1.MasterRecord, error) {
	v, err := l.view()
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
			members[masterID(id)] = r
		}
	}
	all := addrs(inDeploymentOnly(records, l.cfg.Deployment), l.id)
	l.masters.Store(&all)
	return members, nil
}

// upToDate keeps since when masters have been up to date.
type upToDate map[string]time.Time

// keepsUp reports whether a member is heard, and lacks little of what the leader has.
func (l *leader) keepsUp(m raftlog.Member) bool {
	return time.Since(m.Heard) < upToDateWithin && m.Last+upToDateLag >= l.node.Last()
}

// update returns those without a vote that could get one.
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

// lockGroup makes the caller the one that changes the masters' records and votes.
func (l *leader) lockGroup(ctx context.Context) (unlock func(), err error) {
	select {
	case l.group <- struct{}{}:
		return func() { <-l.group }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// groupLoop gives votes, so that their number is odd, and notes how far each master has come.
func (l *leader) groupLoop(ctx context.Context) {
	tick := time.NewTicker(groupEvery)
	defer tick.Stop()
	seen, noted := upToDate{}, progress{at: time.Now()}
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
			l.log.Warn("the votes of the masters are not settled", "error", err)
		}
		if err := l.recordProgress(ctx, &noted); err != nil && ctx.Err() == nil {
			l.log.Debug("how far the masters have come is not noted", "error", err)
		}
		unlock()
	}
}

// progress is what noteProgress remembers.
type progress struct {
	at      time.Time // when it has looked last
	own     dfs.Index // its latest entry
	changed dfs.Index // up to here the log had other entries than those, which need no note themselves
}

// recordProgress has the state know what each master has on its disk, so that one is recognised that
// comes back with less.
func (l *leader) recordProgress(ctx context.Context, p *progress) error {
	if !l.multiMaster.Load() && l.disks.Load() == nil || time.Since(p.at) < progressEvery {
		return nil
	}
	all, committed := l.node.Members(), l.node.Committed()
	if p.at = time.Now(); committed > p.own {
		p.changed = committed
	}
	v, err := l.view()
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
		if id == l.id {
			record = l.record(known)
		}
		if known.GetNoted() < uint64(p.changed) {
			record.Noted = max(known.GetNoted(), uint64(min(m.Last, committed)))
		}
		if proto.Equal(record, known) {
			continue
		}
		res, err := l.propose(ctx, masterCommand(id, record))
		if err != nil {
			return err
		}
		if committed++; dfs.Index(res.GetIndex()) == committed { // nothing has come in between
			p.own = committed
		}
	}
	return nil
}

// dismiss ends a membership for good. The group is locked.
func (l *leader) dismiss(ctx context.Context, member string) error {
	id, err := strconv.ParseUint(member, 16, 64)
	if err == nil {
		err = l.node.Remove(ctx, member)
	}
	if err == nil { // or else by the next leader, see ensureRecord
		_, err = l.propose(ctx, masterCommand(id, nil))
	}
	return err
}

// displaced returns a master that is silent, and at whose address a newcomer is ready; "": none.
func displaced(records map[string]*dfsv1.MasterRecord, all []raftlog.Member, ready []string) string {
	for _, m := range all {
		same := func(id string) bool { return id != m.ID && records[id].GetAddr() == records[m.ID].GetAddr() }
		if time.Since(m.Heard) > upToDateFor && slices.ContainsFunc(ready, same) {
			return m.ID
		}
	}
	return ""
}

func (l *leader) adjustVoters(ctx context.Context, seen upToDate) error {
	all := l.node.Members()
	if len(all) == 1 && l.disks.Load() == nil && !l.multiMaster.Load() {
		return nil
	}
	records, err := l.refreshMasters()
	if err != nil {
		return err
	}
	if len(all) == 1 { // from now on
		l.disks.Store(nil)
		l.multiMaster.Store(false)
		return nil
	}
	if err := l.checkDisks(ctx, records, all); err != nil {
		return err
	}
	odd, err := l.checkStates(ctx, records, all)
	if err != nil {
		return err
	}
	ready := slices.DeleteFunc(seen.update(all, l.keepsUp), func(id string) bool { return id == odd })
	if old := displaced(records, all, ready); old != "" {
		l.log.Info("a master has joined at the address of a silent one, and takes its place", "silent", old, "addr", records[old].GetAddr())
		return l.dismiss(ctx, old)
	}
	var voters []string // other ones
	for _, m := range all {
		if m.Voter && m.ID != l.node.ID() {
			voters = append(voters, m.ID)
		}
	}
	switch {
	case len(voters) == 0 && len(ready) >= 2:
		if err := l.endIntents(ctx); err != nil {
			return err
		}
		for _, id := range ready[:2] {
			if err := l.node.GiveVote(ctx, id); err != nil {
				return err
			}
		}
		l.log.Info("there are three masters now, and any one may fail")
	case len(voters) == 1 && len(ready) > 0:
		return l.node.GiveVote(ctx, ready[0])
	case len(voters) == 1:
		return l.node.TakeVote(ctx, voters[0])
	}
	return nil
}

// endIntents takes no more intents, and makes all that there are: another leader would not know
// them.
func (l *leader) endIntents(ctx context.Context) error {
	l.multiMaster.Store(true)
	for _, session := range l.intents.Older(time.Now().Add(time.Hour)) {
		open, err := l.commitIntents(ctx, session)
		if err != nil {
			return err
		}
		open()
	}
	return nil
}
