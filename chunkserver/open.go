package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"dfs/chunkserver/internal/fragments"
	"dfs/chunkserver/internal/scrub"
	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// This file has the steps in which a starting server opens its disks. Each call to a disk goes
// through Aside.Each or has a time limit, so that a hung disk does not keep the others out.

// identify reads the server's id from its disks or certificate, or picks a random one. It returns
// the masters' addresses that the first disk has saved.
func (s *Server) identify() (masters []string, err error) {
	disks := s.cfg.Disks
	ids, saved := make([]store.Identity, len(disks)), make([][]string, len(disks))
	usable, err := s.aside.Each(disks, func(i int) (err error) {
		if ids[i], err = store.ReadIdentity(disks[i]); errors.Is(err, dfserr.ErrNotExist) {
			return store.CheckWritable(disks[i]) // fail before registering if it cannot be formatted
		}
		saved[i] = SavedMasters(disks[i].FS, s.cfg.Deployment)
		return err
	}, nil)
	if err != nil {
		return nil, err
	}
	var used []string // the first directory with data, and those of the same server
	for _, i := range usable {
		s.id, s.cluster = cmp.Or(s.id, ids[i].Server), cmp.Or(s.cluster, ids[i].Cluster)
		if s.id != 0 && ids[i].Server == s.id && ids[i].Cluster == s.cluster {
			used = append(used, disks[i].Name)
		}
	}
	if who := s.cfg.Identity; who != nil {
		proved, err := dfs.ParseServerID(who.Identity().ID)
		if err != nil {
			return nil, err
		}
		if err := s.checkCertificate(used, who.Identity().Cluster, proved); err != nil {
			return nil, err
		}
		s.id = proved
	}
	if s.id == 0 {
		s.id = dfs.ServerID(s.random())
	}
	return saved[usable[0]], nil
}

// checkCertificate refuses a certificate if dirs hold the data of another chunkserver or cluster.
func (s *Server) checkCertificate(dirs []string, cluster dfs.ClusterID, server dfs.ServerID) error {
	where := strings.Join(dirs, " and ")
	switch {
	case len(dirs) == 0 || s.id == server && s.cluster == cluster:
		return nil
	case s.cluster != cluster:
		return dfserr.Errorf(dfserr.ErrInvalid,
			"%s: found data of cluster %s, but this machine has joined cluster %s. "+
				"To discard the data, empty the listed directories and start again",
			where, s.cluster, cluster)
	}
	return dfserr.Errorf(dfserr.ErrInvalid,
		"%s: found data of chunkserver %s, but this machine has joined as chunkserver %s. "+
			"To keep the data, remove the chunkserver's configuration file and run 'dfs join' again. "+
			"To discard it, empty the listed directories and start again", where, s.id, server)
}

// formatDisks formats the empty disks.
func (s *Server) formatDisks() error {
	disks := s.cfg.Disks
	empty, noMountPoint := make([]bool, len(disks)), make([]bool, len(disks))
	usable, err := s.aside.Each(disks, func(i int) error {
		d := disks[i]
		if _, err := store.ReadIdentity(d); !errors.Is(err, dfserr.ErrNotExist) {
			return err
		}
		empty[i], noMountPoint[i] = true, d.Device != "" && d.Device == vfs.Device(filepath.Dir(d.Name))
		return store.Format(d, store.Identity{Cluster: s.clusterID(), Server: s.ID(), Disk: s.random()})
	}, nil)
	formatted := slices.DeleteFunc(usable, func(i int) bool { return !empty[i] })
	for _, i := range formatted {
		s.log.Info("disk formatted", "disk", disks[i].Name, "cluster", s.clusterID(), "server", s.ID())
		if len(formatted) < len(disks) && noMountPoint[i] {
			s.log.Warn("empty data directory is not a mount point; if a disk belongs there, stop the chunkserver, mount the disk and start again",
				"disk", disks[i].Name)
		}
	}
	s.newDisks = len(formatted) > 0
	return err
}

// openStore formats new disks, opens the store, and starts serving.
func (s *Server) openStore(ctx context.Context) error {
	if err := s.formatDisks(); err != nil {
		return err
	}
	st, err := s.listDisks(ctx, store.Options{
		Cluster: s.clusterID(), Server: s.ID(), Reserve: s.cfg.Reserve, MaxOpen: s.cfg.MaxOpen, PackLeast: s.cfg.PackLeast, Logger: s.log,
		Memory: s.cfg.Memory, Aside: &s.aside,
	})
	if err != nil {
		return err
	}
	s.masterIndex.load(st.MaxMasterIndex())
	s.fragments = fragments.New(fragments.Config{
		Server: s.ID(), Store: st, Peers: fragmentPeers{s}, Buffers: s.buffers, Logger: s.log, Corrupt: s.reportCorrupt,
		Counts: &s.counters.fragments, Copied: &s.meter.Copied, Disks: st.Budgets(), Go: s.start, Slow: s.verdicts.slow,
	})
	st.RecallTorn()
	s.rebooted = st.Rebooted()
	s.opened.Store(st)
	for _, id := range st.FindLost() {
		s.beats.queueCorrupt(id)
	}
	s.within(diskProbeInterval, s.passLogs)
	s.start(s.awaitDisks)
	s.start(func() {
		if err := s.rpcs.Serve(s.listener); err != nil && s.ctx.Err() == nil {
			s.fail(err)
		}
	})
	s.start(func() {
		err := st.SyncDisks(s.ctx)
		if s.ctx.Err() != nil {
			return
		}
		if err != nil { // the leader hears that the disk has failed
			s.log.Warn("cannot sync disks at startup; data written by the previous process may not be on stable storage", "error", err)
		}
		s.disksSynced.Store(true)
		s.beatNow()
	})
	s.start(func() { s.repeat(idleInterval, st.CompactIdle) })
	s.start(func() { s.repeat(diskProbeInterval, st.ProbeDisks) })
	s.start(func() { s.watchLinkRate(st) })
	s.start(func() { s.learnCommits(st) })
	for _, d := range s.cfg.Disks { // each has its own goroutines, so that a hung one delays no other
		s.start(func() { s.repeat(idleInterval, func() { st.TrimIdlePrealloc(d.Name) }) })
		s.start(func() { s.repeat(idleInterval, func() { st.IndexIdle(d.Name) }) })
		s.start(func() { s.repeat(idleInterval, func() { st.RetryPostponed(d.Name) }) })
		s.start(func() { s.repeat(garbageInterval, func() { st.CollectGarbage(d.Name) }) })
		s.start(func() { s.repeat(garbageInterval, func() { st.SaveGarbageMarks(d.Name) }) })
		s.start(func() { s.repeat(garbageInterval, func() { st.FindReleased(d.Name) }) })
		if s.cfg.PackAfter > 0 {
			s.start(func() { s.repeat(s.cfg.PackAfter, func() { st.PackIdle(s.ctx, d.Name) }) })
		}
	}
	if s.cfg.ScrubInterval > 0 {
		s.start(func() {
			scrub.Run(s.ctx, st, scrub.Options{
				Interval: s.cfg.ScrubInterval, Rate: s.cfg.ScrubRate, Logger: s.log, Corrupt: s.reportCorrupt,
				Check: s.checkFragment, Intact: s.compareReplicas, Counts: &s.counters.scrub,
			})
		})
	}
	return nil
}

// join adopts the master's cluster id on the first start, and rejects a master of another cluster.
func (s *Server) join(cluster dfs.ClusterID) error {
	if cluster == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "the master did not send its cluster id")
	}
	own := s.clusterID()
	if own != 0 && own != cluster {
		return dfserr.Errorf(dfserr.ErrWrongCluster,
			"these disks belong to cluster %s, but the master leads cluster %s: correct the master's address. "+
				"If the master's disk was not mounted, mount it. If that disk is lost, "+
				"restore the master from a backup ('dfs admin restore') and keep the data on this chunkserver",
			own, cluster)
	}
	if s.storeIfOpen() != nil {
		return nil
	}
	s.idMu.Lock()
	s.cluster = cluster
	s.idMu.Unlock()
	if err := s.openStore(s.ctx); err != nil {
		return fmt.Errorf("%w: %w", errFatal, err)
	}
	return nil
}
