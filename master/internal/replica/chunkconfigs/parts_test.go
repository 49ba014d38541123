package chunkconfigs

import (
	"context"
	"slices"
	"sync"
	"testing/synctest"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// parts stands in for Repairs, Defects and chunkcalls.Permits, and records what they are told.
type parts struct {
	needed      dfs.ServerID // no chunk can do without this server
	noSecondary bool
	cannotGrow  bool
	suspects    []fleet.Process
	sealPadding int // bytes that a seal adds to a configuration

	mu   sync.Mutex
	news map[string][]any // guarded by mu: an argument of each call, by method
}

func (p *parts) note(method string, arg any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.news == nil {
		p.news = map[string][]any{}
	}
	p.news[method] = append(p.news[method], arg)
}

func (p *parts) told(method string) []any {
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.news[method]
}

func (r *rig) wantTold(method string, args ...any) {
	r.t.Helper()
	r.want("the calls of "+method, r.told(method), args)
}

func (p *parts) Changed(id dfs.ChunkID)                         { p.note("Changed", id) }
func (p *parts) Observe(id dfs.ChunkID)                         { p.note("Observe", id) }
func (p *parts) Wake()                                          { p.note("Wake", true) }
func (p *parts) RecordStray(_ dfs.ChunkID, s repairplan.Stray)  { p.note("RecordStray", s) }
func (p *parts) RecordSlow(s dfs.ServerID, _ []dfs.ChunkID)     { p.note("RecordSlow", s) }
func (p *parts) Dropped(_ dfs.ChunkID, ids servers)             { p.note("Dropped", ids) }
func (p *parts) ClearCompared(_ dfs.ChunkID, c []fleet.Process) { p.note("ClearCompared", c) }

func (p *parts) VerifyReplica(_ dfs.ChunkID, s dfs.ServerID, reason string) {
	p.note("VerifyReplica", []any{s, len(reason)})
}

func (p *parts) SumsUp(string) bool                                   { return false }
func (p *parts) MoveOffFullDisk(dfs.ChunkID, dfs.ServerID) bool       { return false }
func (p *parts) GrowsWithout(*chunks.Record, dfs.ServerID) bool       { return !p.cannotGrow }
func (p *parts) HasUsableSecondary(dfs.ChunkID, *chunks.Record) bool  { return !p.noSecondary }
func (p *parts) Suspects(dfs.ChunkID, *chunks.Record) []fleet.Process { return p.suspects }

func (p *parts) MayReduceAsking(_ context.Context, _ dfs.ChunkID, _ *chunks.Record, left servers) bool {
	return len(left) > 0 && (p.needed == 0 || slices.Contains(left, p.needed)) && (!p.noSecondary || left[0] == 1)
}

func (p *parts) Keys(dfs.ServerID, *dfsv1.HeartbeatReply)            {}
func (p *parts) Copy(dfs.ChunkID, dfs.ServerID, dfs.ServerID) []byte { return []byte("read") }

func (p *parts) Seal(c *dfsv1.ChunkConfig) {
	c.Replicas[0].Permit = append([]byte("seal"), make([]byte, p.sealPadding)...)
}

// proofOf returns the kind of proof that a configuration has got from Seal or Copy.
func proofOf(c *dfsv1.ChunkConfig) string { return string(c.GetReplicas()[0].GetPermit()) }
