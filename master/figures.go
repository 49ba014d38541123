package master

import (
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/cluster"
)

// Figures say how the cluster is, for who watches it.
type Figures struct {
	Leads                             bool // if not, only Applied is known here
	Applied                           dfs.Index
	Inodes, Chunks                    int64
	Bytes                             int64 // of all files
	Capacity, Free                    int64 // of all live chunkservers
	Live, Away, Dead                  int   // chunkservers
	UnderReplicated, Missing, Corrupt int64 // chunks
	Repairs                           int   // copies under way
	SafeMode                          bool
	Backup                            time.Time // of the newest that is known; zero: none
}

// Figures returns what is known now. ErrNotLeader: no master leads, as far as this one knows.
// ErrUnavailable: it has failed.
func (m *Master) Figures() (Figures, error) {
	l, err := m.lead()
	if errors.Is(err, dfserr.ErrNotLeader) && m.leaderKnown() {
		return Figures{Applied: m.node.Applied()}, nil
	}
	if err != nil {
		return Figures{}, err
	}
	v, err := l.view()
	if err != nil {
		return Figures{}, err
	}
	defer v.Close()
	stats, err := v.Stats()
	if err != nil {
		return Figures{}, err
	}
	space, standing := l.replicas.Totals(), l.replicas.Standing()
	f := Figures{
		Leads: true, Applied: v.Index(), Inodes: stats.Inodes, Chunks: stats.Chunks, Bytes: stats.Bytes, Capacity: space.Capacity, Free: space.Free,
		UnderReplicated: standing.Under, Missing: standing.Missing, Corrupt: standing.Corrupt, Repairs: standing.Running,
		SafeMode: l.replicas.SafeMode().On, Backup: m.dir.newestBackup(),
	}
	masters, err := v.Masters()
	if err != nil {
		return Figures{}, err
	}
	for _, r := range masters { // another one may have made the latest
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
