package chunkserver

import (
	"dfs/chunkserver/store"
	"dfs/internal/rpc"
)

// watchLinkRate keeps the store's limit for background copies in step with the link's speed.
func (s *Server) watchLinkRate(st *store.Store) {
	link, known := rpc.LinkRater{Network: s.cfg.Network, Addr: s.Addr()}, int64(0)
	s.repeat(diskProbeInterval, func() {
		name, rate := link.Rate(s.ctx)
		switch {
		case rate == known:
			return
		case rate == 0:
			s.log.Info("the link's speed is unknown, and no longer limits repairs", "interface", name)
		default:
			s.log.Info("the link's speed limits repairs while clients are active", "interface", name, "mbit_per_second", rate*8/1e6)
		}
		known = rate
		st.SetLinkRate(rate)
	})
}
