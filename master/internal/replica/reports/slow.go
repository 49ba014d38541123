package reports

import (
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// usage is what the figures of a disk and of a link have in common.
type usage interface {
	GetTakesUs() int64
	GetDegraded() bool
	GetActiveChunks() []uint64
}

func speedOf(u usage) cluster.Speed {
	active := u.GetActiveChunks()
	return cluster.Speed{
		Takes: time.Duration(u.GetTakesUs()) * time.Microsecond, Degraded: u.GetDegraded(),
		Active: dfs.Recast[dfs.ChunkID](active[:min(len(active), dfs.MaxActiveChunks)]),
	}
}

// followVerdicts has writers leave a server's slow parts. It returns the evidence against them, and
// logs it unless it is the same as before.
func (rc *Receiver) followVerdicts(id dfs.ServerID, req *dfsv1.HeartbeatRequest, before string) string {
	if before == "" && !req.GetLink().GetDegraded() && !slices.ContainsFunc(req.GetDisks(), (*dfsv1.DiskUsage).GetDegraded) {
		return ""
	}
	s, _ := rc.Fleet.Lookup(id)
	parts := []string{s.SlowLink}
	for _, d := range s.SlowDisks {
		parts = append(parts, d.Dir+": "+d.Evidence)
	}
	evidence := strings.TrimPrefix(strings.Join(parts, "; "), "; ")
	switch evidence {
	case before:
	case "":
		rc.Log.Info("chunkserver is no longer slow", "server", id.String(), "addr", s.Addr)
	default:
		rc.Log.Warn("chunkserver is slow", "server", id.String(), "addr", s.Addr, "evidence", evidence)
	}
	rc.repairs.RecordSlow(id, s.SlowReplicas())
	return evidence
}
