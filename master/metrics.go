package master

import (
	"errors"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/master/cluster"
)

// counters are the process's metrics that the meter does not cover.
type counters struct {
	terms    atomic.Int64
	repaired atomic.Int64 // bytes
	commits  meter.Histogram
}

// Counts are a master's own metrics: its activity since the start, and its disk usage.
type Counts struct {
	meter.Totals
	Reigns          int64       // number of terms in which it has led
	Repaired        int64       // estimated bytes of the replica copies that it has ordered
	Commits         meter.Times // from a command's proposal until it is applied
	Open            bool        // the state is open; if false, the following fields are unset
	State, DiskFree int64       // bytes
	CertificateEnds time.Time   // zero: it has none
}

// Counts returns this master's metrics, whether or not there is a leader.
func (m *Master) Counts() Counts {
	c := Counts{Totals: m.meter.Totals(), Reigns: m.counters.terms.Load(), Repaired: m.counters.repaired.Load(), Commits: m.counters.commits.Times()}
	if c.Open = m.isOpen(); c.Open {
		c.State, c.DiskFree = m.db.Bytes(), m.space.Free()
		if m.authority != nil {
			c.CertificateEnds = m.authority.Holder.Ends()
		}
	}
	return c
}

// isOpen reports whether Start has opened the state and the log.
func (m *Master) isOpen() bool {
	select {
	case <-m.opened:
		return true
	default:
		return false
	}
}

// Figures are the cluster's metrics, for monitoring.
type Figures struct {
	Leads                             bool // if false, only Applied is set
	Applied                           dfs.Index
	Inodes, Chunks                    int64
	Bytes                             int64 // of all files
	Capacity, Free                    int64 // of all live chunkservers
	Live, Away, Dead                  int   // chunkservers
	UnderReplicated, Missing, Corrupt int64 // chunks
	Waiting                           int64 // chunks whose good replicas are all on servers that are away
	Counted                           bool  // in this term; if false, the four counts above are unknown
	Repairs                           int   // copies under way
	Sessions                          int
	Lag                               map[string]int64 // log entries that each other master lacks, by its id
	SafeMode                          bool
	Backup                            time.Time // of the newest that is known; zero: none
	Risks                             Risks
}

// Figures returns the cluster's current metrics. It returns ErrNotLeader if this master knows no
// leader, and ErrUnavailable if it is starting or has failed.
func (m *Master) Figures() (Figures, error) {
	if !m.isOpen() {
		return Figures{}, dfserr.Errorf(dfserr.ErrUnavailable, "the master is starting")
	}
	l, err := m.lead()
	if errors.Is(err, dfserr.ErrNotLeader) && m.group.LeaderKnown() {
		return Figures{Applied: m.node.Applied()}, nil
	}
	if err != nil {
		return Figures{}, err
	}
	v, err := l.View()
	if err != nil {
		return Figures{}, err
	}
	defer v.Close()
	stats, err := v.Stats()
	if err != nil {
		return Figures{}, err
	}
	space, standing := l.replicas.Totals(), l.replicas.RepairStatus()
	f := Figures{
		Leads: true, Applied: v.Index(), Inodes: stats.Inodes, Chunks: stats.Chunks, Bytes: stats.Bytes, Capacity: space.Capacity, Free: space.Free,
		UnderReplicated: standing.Under, Missing: standing.Missing, Corrupt: standing.Corrupt,
		Waiting: standing.Waiting, Counted: standing.Counted, Repairs: standing.Running,
		SafeMode: l.replicas.SafeMode().On, Backup: m.dir.NewestBackup(),
	}
	if f.Risks, err = l.risks(v); err != nil {
		return Figures{}, err
	}
	f.Sessions, _ = l.sessions.Counts()
	f.Lag = map[string]int64{}
	for _, n := range m.node.Members() {
		if n.ID != m.node.ID() {
			f.Lag[n.ID] = max(0, int64(m.node.Last())-int64(n.Last))
		}
	}
	masters, err := v.Masters()
	if err != nil {
		return Figures{}, err
	}
	for _, r := range masters { // another master may have made the latest backup
		if at := time.Unix(0, r.GetBackupNs()); r.GetBackupNs() != 0 && at.After(f.Backup) {
			f.Backup = at
		}
	}
	for _, s := range l.replicas.Servers() {
		switch s.State {
		case cluster.Live:
			f.Live++
		case cluster.Dead:
			f.Dead++
		default:
			f.Away++
		}
	}
	return f, nil
}
