package chunkserver

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"dfs/chunkserver/internal/linkprobe"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the server's part in the leader's verdicts on links and disks
// (docs/design/slow-servers.md).

// verdicts has the verdicts that matter to this server.
type verdicts struct {
	last atomic.Pointer[dfsv1.HeartbeatReply]
}

// slow reports whether one of this server's disks is slow, or a server's link if disk is empty.
func (v *verdicts) slow(server dfs.ServerID, disk string) bool {
	if disk != "" {
		return slices.Contains(v.last.Load().GetSlowDisks(), disk)
	}
	return v.slowLink(server)
}

func (v *verdicts) slowLink(server dfs.ServerID) bool {
	return slices.Contains(v.last.Load().GetSlowLinks(), uint64(server))
}

// hasSlowMemberLocked reports whether any replica of the chunk lies behind a slow link.
func (c *chunk) hasSlowMemberLocked() bool {
	return c.cfg != nil && slices.ContainsFunc(c.cfg.replicas, c.srv.verdicts.slowLink)
}

// addEvidence adds the link's figures to a heartbeat, and to each degraded part the chunks that
// clients have kept writing since the previous one.
func (h *heartbeat) addEvidence(req *dfsv1.HeartbeatRequest) {
	takes, degraded := h.srv.linkProbe.State()
	req.Link = &dfsv1.LinkUsage{TakesUs: takes.Microseconds(), Degraded: degraded}
	if !degraded && !slices.ContainsFunc(req.GetDisks(), (*dfsv1.DiskUsage).GetDegraded) {
		h.lastSeqs = nil
		return
	}
	for _, id := range h.activeChunks() {
		if degraded && len(req.Link.ActiveChunks) < dfs.MaxActiveChunks {
			req.Link.ActiveChunks = append(req.Link.ActiveChunks, uint64(id))
		}
		dir := h.srv.store().DiskName(id)
		for _, d := range req.GetDisks() {
			if d.GetDegraded() && d.GetDir() == dir && len(d.ActiveChunks) < dfs.MaxActiveChunks {
				d.ActiveChunks = append(d.ActiveChunks, uint64(id))
			}
		}
	}
}

// activeChunks returns the chunks that have got a mutation since the last call, or still wait for
// one. It leaves those on hung disks to hung.go.
func (h *heartbeat) activeChunks() (ids []dfs.ChunkID) {
	before := h.lastSeqs
	h.lastSeqs = map[dfs.ChunkID]dfs.Seq{}
	for _, c := range h.srv.chunks.all() {
		c.mu.Lock()
		if c.ready {
			h.lastSeqs[c.id] = c.localSeq
			if seq, known := before[c.id]; known && (seq < c.localSeq || !c.allAckedLocked()) {
				ids = append(ids, c.id)
			}
		}
		c.mu.Unlock()
	}
	return slices.DeleteFunc(ids, h.srv.store().Hung)
}

// ProbeLink is the other end of a linkprobe.Prober's transfer.
func (h *handlers) ProbeLink(_ context.Context, req *dfsv1.ProbeLinkRequest) (*dfsv1.ProbeLinkReply, error) {
	if req.GetReplyBytes() > linkprobe.MaxBytes {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "a probe may have at most %d bytes", linkprobe.MaxBytes)
	}
	takes, _ := h.srv.linkProbe.State()
	return &dfsv1.ProbeLinkReply{Padding: make([]byte, req.GetReplyBytes()), TakesUs: takes.Microseconds()}, nil
}

// probeNetwork implements linkprobe.Network.
type probeNetwork struct{ srv *Server }

func (n probeNetwork) LinkBytes() map[string]int64 { return rpc.LinkBytes(n.srv.cfg.Network) }

// Peers begins with the next higher id, so that each server is the partner of equally many.
func (n probeNetwork) Peers() (ids []dfs.ServerID) {
	self, own := n.srv.ID(), dfs.MachineOf(n.srv.Addr())
	for _, m := range n.srv.members.list() {
		if dfs.MachineOf(m.GetAddr()) != own {
			ids = append(ids, dfs.ServerID(m.GetServer()))
		}
	}
	slices.SortFunc(ids, func(a, b dfs.ServerID) int { return cmp.Compare(a-self, b-self) })
	return ids
}

func (n probeNetwork) Transfer(ctx context.Context, with dfs.ServerID, send, receive int) (time.Duration, error) {
	with = cmp.Or(with, n.srv.ID())
	addr, err := n.srv.members.lookup(with)
	if err != nil {
		return 0, err
	}
	conn, err := n.srv.probes.GetServer(addr, with)
	if err != nil {
		return 0, err
	}
	reply, err := dfsv1.NewChunkClient(conn).ProbeLink(ctx, &dfsv1.ProbeLinkRequest{Padding: make([]byte, send), ReplyBytes: uint32(receive)})
	if err != nil { // the rest of this transfer must not delay the next
		n.srv.probes.Forget(addr)
	}
	return time.Duration(reply.GetTakesUs()) * time.Microsecond, err
}
