package master

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	dfsv1 "dfs/proto/dfs/v1"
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
	RecordsRead     int64       // from the state
	IntentBytes     int64       // of the changes and files that it has logged, and that are not committed yet
	CertificateEnds time.Time   // zero: it has none
}

// Counts returns this master's metrics, whether or not there is a leader.
func (m *Master) Counts() Counts {
	c := Counts{Totals: m.meter.Totals(), Reigns: m.counters.terms.Load(), Repaired: m.counters.repaired.Load(), Commits: m.counters.commits.Times()}
	if c.Open = m.isOpen(); c.Open {
		c.State, c.DiskFree = m.db.Bytes(), m.space.Free()
		c.RecordsRead, c.IntentBytes = m.db.RecordsRead(), m.intents.Bytes()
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
	Snapshots, SnapshotsDeleting      int64
	SnapshotBytes                     int64            // an estimate of what only snapshots keep
	SeedBytes                         int64            // of closed small files that this leader keeps until chunkservers store them
	Lag                               map[string]int64 // log entries that each other master lacks, by its id
	SafeMode                          bool
	Backup                            time.Time // of the newest that is known; zero: none
	Risks                             Risks
	// Report and Masters are the replies from which dfs admin health would judge the cluster.
	Report  *dfsv1.ClusterReportReply
	Masters *dfsv1.ListMastersReply
}

// CheckServing returns ErrNotLeader if this master knows no leader, and ErrUnavailable if it is
// starting or has failed. Its cost does not depend on the cluster's size.
func (m *Master) CheckServing() error {
	_, err := m.serving()
	return err
}

// serving implements CheckServing. It returns the leader's services, or nil on a follower.
func (m *Master) serving() (*leader, error) {
	if !m.isOpen() {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "the master is starting")
	}
	l, err := m.lead()
	if errors.Is(err, dfserr.ErrNotLeader) && m.group.LeaderKnown() {
		return nil, nil
	}
	return l, err
}

// Figures returns the cluster's current metrics. It fails when CheckServing does.
func (m *Master) Figures() (Figures, error) {
	l, err := m.serving()
	if err != nil {
		return Figures{}, err
	}
	if l == nil {
		return Figures{Applied: m.node.Applied()}, nil
	}
	v, err := l.View()
	if err != nil {
		return Figures{}, err
	}
	defer v.Close()
	report, err := l.admin.Report(v)
	if err != nil {
		return Figures{}, err
	}
	totals := report.GetTotals()
	f := Figures{
		Leads: true, Applied: v.Index(), Inodes: totals.GetInodes(), Chunks: totals.GetChunks(), Bytes: totals.GetDataBytes(),
		Capacity: totals.GetCapacityBytes(), Free: totals.GetFreeBytes(),
		UnderReplicated: report.GetUnderReplicated(), Missing: report.GetMissing(), Corrupt: report.GetCorrupt(),
		Waiting: report.GetWaiting(), Counted: report.GetRepairsCounted(), Repairs: int(report.GetRepairsRunning()),
		SafeMode: report.GetSafeMode() || report.GetManualSafeMode(), Lag: map[string]int64{}, Report: report,
	}
	snapshots := report.GetSnapshots()
	f.Snapshots, f.SnapshotsDeleting, f.SnapshotBytes = snapshots.GetSnapshots(), snapshots.GetDeleting(), snapshots.GetRetainedBytes()
	records, err := v.Masters()
	if err != nil {
		return Figures{}, err
	}
	f.Masters = l.group.Describe(context.Background(), records)
	f.Risks = risksOf(report, f.Masters.GetMasters())
	f.SeedBytes = l.meta.SeedBytes()
	f.Sessions, _ = l.sessions.Counts()
	for _, n := range m.node.Members() {
		if n.ID != m.node.ID() {
			f.Lag[n.ID] = max(0, int64(m.node.Last())-int64(n.Last))
		}
	}
	if at := report.GetBackup().GetMadeAtNs(); at != 0 {
		f.Backup = time.Unix(0, at)
	}
	for _, s := range report.GetServers() {
		switch s.GetState() {
		case "live":
			f.Live++
		case "dead":
			f.Dead++
		default:
			f.Away++
		}
	}
	return f, nil
}
