package admin

import (
	"maps"
	"slices"

	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/repairer"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the parts of the cluster report about classes and erasure coding.

func classReports(servers []cluster.Server, outside map[string]repairer.Outside) (list []*dfsv1.ClassReport) {
	byName := map[string]*dfsv1.ClassReport{}
	for class, o := range outside {
		byName[class] = &dfsv1.ClassReport{Class: class, OutsideChunks: o.Chunks, OutsideBytes: o.Bytes, StuckChunks: o.Stuck}
	}
	for _, s := range servers {
		if byName[s.Class] == nil {
			byName[s.Class] = &dfsv1.ClassReport{Class: s.Class}
		}
		r := byName[s.Class]
		if r.Servers++; s.State == cluster.Live {
			r.LiveServers++
			r.CapacityBytes += s.Capacity
			r.UsedBytes += s.Used
			r.FreeBytes += s.Free
		}
	}
	for _, class := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, byName[class])
	}
	return list
}

func (a *Service) codingReport(v *fsm.View, stripes repairer.Stripes) (*dfsv1.CodingReport, error) {
	t, err := v.ChunkTotals()
	c := a.cfg.Replicas.Coder
	return &dfsv1.CodingReport{
		Chunks: t.CodedChunks, Bytes: t.CodedBytes, FragmentBytes: t.FragmentBytes, Degraded: stripes.Degraded, Unreadable: stripes.Unreadable,
		Encodes: c.Encodes.Load(), Decodes: c.Decodes.Load(), Rebuilds: c.Rebuilds.Load(),
	}, err
}
