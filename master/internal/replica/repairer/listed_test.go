package repairer

import (
	"testing"

	"dfs/internal/bubble"
	"dfs/master/internal/replica/replicatest"
)

// A periodic report must not raise an alarm for the files that are written while it is compared.
func TestReportSaysNothingOfLaterChunks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := replicatest.New(t)
		c.AddServers(1)
		id := c.AddChunk(1)
		c.NewTerm() // the chunk no longer counts as unused
		ds, r := New(c.Env).Defects, c.Record(id)
		if d := ds.Judge(Reporter{Server: 1, Listed: r.Birth}, id, &r, ReplicaFacts{}); d != DefectMissing {
			t.Errorf("an earlier chunk has the defects %v", d)
		}
		for _, known := range []Defect{0, DefectMissing} {
			ds.Update(id, 1, known, 0)
			if d := ds.Judge(Reporter{Server: 1, Listed: r.Birth - 1}, id, &r, ReplicaFacts{}); d != known {
				t.Errorf("a later chunk has the defects %v, want %v", d, known)
			}
		}
	})
}
