package admin

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// SetQuota sets or clears a directory's limits.
func (a *Service) SetQuota(ctx context.Context, r *dfsv1.SetQuotaRequest) (*dfsv1.SetQuotaReply, error) {
	caller := fsm.CallerOf(r.GetCaller())
	provisioner := pki.PeerOf(ctx).IsProvisioner()
	if caller.Within != "" && !provisioner || pki.IsOrdinary(r.GetCaller()) {
		return nil, dfserr.Errorf(dfserr.ErrPermission, "only an administrator can set a quota")
	}
	if err := fsm.CheckLimits(r.GetLimits()); err != nil {
		return nil, err
	}
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	dir, _, err := v.ResolveDir(caller, fsm.RefOf(r.GetRef()))
	if err == nil && provisioner && !callauth.Provisions(ctx, v, r.GetCaller(), dir) {
		err = dfserr.Errorf(dfserr.ErrOutside, "a provisioner can set quotas only as root, and only below %q", pki.PeerOf(ctx).Path())
	}
	if v.Close(); err != nil {
		return nil, err
	}
	cmd := &dfsv1.QuotaCommand{Inode: uint64(dir), Limits: r.GetLimits(), Path: r.GetRef().GetPath()}
	if _, err := a.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Quota{Quota: cmd}}); err != nil {
		return nil, err
	}
	return &dfsv1.SetQuotaReply{}, nil
}

// quotaPageBytes is the approximate size of a page of ListQuotas.
const quotaPageBytes = 256 * dfs.KiB

// ListQuotas returns a page of the directories that have limits.
func (a *Service) ListQuotas(ctx context.Context, r *dfsv1.ListQuotasRequest) (*dfsv1.ListQuotasReply, error) {
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, size := &dfsv1.ListQuotasReply{}, 0
	all := func(*dfsv1.Quota) bool { return true }
	err = v.Quotas(dfs.InodeID(r.GetAfter()), all, func(dir dfs.InodeID, q *dfsv1.Quota) bool {
		reply.Quotas = append(reply.Quotas, q)
		if size += len(q.GetPath()) + 64; size >= quotaPageBytes {
			reply.Next = uint64(dir)
		}
		return reply.GetNext() == 0
	})
	return reply, err
}

const (
	nearlyFull     = 0.9 // the share of a limit from which a report warns
	reportedQuotas = 20
)

// usedShare returns the larger share that a directory has used of its two limits.
func usedShare(q *dfsv1.Quota) (share float64) {
	if l := q.GetLimits(); l.Names != nil {
		share = float64(q.GetNames()) / float64(l.GetNames())
	}
	if l := q.GetLimits(); l.Space != nil {
		share = max(share, float64(q.GetSpace())/float64(max(1, l.GetSpace())))
	}
	return share
}

// fullestQuotas counts the directories that are nearly full, and returns the fullest.
func fullestQuotas(v *fsm.View) (n int64, fullest []*dfsv1.Quota, err error) {
	err = v.Quotas(0, func(q *dfsv1.Quota) bool { return usedShare(q) >= nearlyFull }, func(_ dfs.InodeID, q *dfsv1.Quota) bool {
		fullest = append(fullest, q)
		return true
	})
	slices.SortStableFunc(fullest, func(a, b *dfsv1.Quota) int { return cmp.Compare(usedShare(b), usedShare(a)) })
	return int64(len(fullest)), fullest[:min(len(fullest), reportedQuotas)], err
}
