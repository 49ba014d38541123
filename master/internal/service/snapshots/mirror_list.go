package snapshots

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file lists mirrors and reports their health.

// oldMirrorSnapshot is the age at which health warns of a snapshot that waits for another cluster.
const oldMirrorSnapshot = 7 * 24 * time.Hour

// ListMirrors describes one directory's mirror, or all.
func (s *Service) ListMirrors(ctx context.Context, r *dfsv1.ListMirrorsRequest) (*dfsv1.ListMirrorsReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	c, only := r.GetCaller(), dfs.InodeID(0)
	if r.GetRef() != nil {
		if only, _, err = liveDir(ctx, v, c, r.GetRef()); err != nil {
			return nil, err
		}
	}
	if !pki.IsAdmin(ctx, c) && (only == 0 || !fsm.CallerOf(c).IsRoot()) {
		return nil, dfserr.Errorf(dfserr.ErrNotPermitted, "only an administrator can list mirrors")
	}
	all, err := v.Mirrors()
	reply := &dfsv1.ListMirrorsReply{}
	for _, m := range all {
		if only == 0 {
			m = abridged(m)
		}
		if only == 0 || m.Dir == only {
			info, failed := s.describeMirror(v, m)
			reply.Mirrors, err = append(reply.Mirrors, info), cmp.Or(err, failed)
		}
	}
	return reply, err
}

// abridged returns a mirror with only its first outdated entries, so that a list of all mirrors
// fits into one reply.
func abridged(m fsm.Mirror) fsm.Mirror {
	const most = 4
	if m.GetPartial() != nil {
		m.MirrorRecord = proto.CloneOf(m.MirrorRecord)
		short := slices.DeleteFunc(m.Partial.Outdated, func(e *dfsv1.OutdatedEntry) bool { return proto.Size(e) > dfs.KiB })
		m.Partial.Outdated = short[:min(most, len(short))]
	}
	return m
}

// lagOf returns a copy's lag. A round that is dated in the future must not hide a dead timer.
func (s *Service) lagOf(m fsm.Mirror) time.Duration {
	if !m.IsCopy() {
		return 0
	}
	return s.Now().Sub(time.Unix(0, cmp.Or(m.GetSyncedNs(), m.GetAddedNs()))).Abs()
}

func (s *Service) describeMirror(v *fsm.View, m fsm.Mirror) (*dfsv1.MirrorInfo, error) {
	session, err := v.Session(dfs.SessionID(m.GetSession()))
	if err != nil {
		return nil, err
	}
	dir, err := v.DirPath(m.Dir)
	return &dfsv1.MirrorInfo{Path: dir, Directory: uint64(m.Dir), Record: m.MirrorRecord, LagNs: int64(s.lagOf(m)), Running: session != nil}, err
}

// MirrorReport returns the health of the mirrors into and out of this cluster, or nil.
func (s *Service) MirrorReport(v *fsm.View) (*dfsv1.MirrorReport, error) {
	all, err := v.Mirrors()
	r, forFailback := &dfsv1.MirrorReport{}, map[uint64]bool{}
	for _, m := range all {
		if !m.IsCopy() {
			forFailback[m.GetPair().GetOwn()] = true
			forFailback[m.GetPartial().GetPair().GetOwn()] = true
			continue
		}
		if m.GetPartial() != nil {
			r.Partial++
		}
		lag := int64(s.lagOf(m))
		switch r.Copies, r.LagNs = r.Copies+1, max(r.LagNs, lag); {
		case m.GetStopped() != "":
			r.Stopped++
		case lag > m.GetMaxLagNs():
			r.Lagging++
		case m.GetPartial() == nil:
			continue
		}
		if len(r.Mirrors) < reportedFailures {
			info, failed := s.describeMirror(v, abridged(m))
			r.Mirrors, err = append(r.Mirrors, info), cmp.Or(err, failed)
		}
	}
	before := s.Now().Add(-oldMirrorSnapshot).UnixNano()
	err = cmp.Or(err, v.AllSnapshots(0, func(one fsm.Snapshot) bool {
		if one.GetTimeNs() < before && (one.GetMirror() != "" || forFailback[uint64(one.Index)]) {
			if r.OldSnapshots++; len(r.OldPaths) < reportedFailures {
				dir, _ := v.DirPath(one.Dir()) // the name alone still helps
				r.OldPaths = append(r.OldPaths, []byte(path.Join(string(dir), dfs.SnapshotDir, string(one.GetName()))))
			}
		}
		return true
	}))
	if r.Copies+r.OldSnapshots == 0 {
		return nil, err
	}
	return r, err
}
