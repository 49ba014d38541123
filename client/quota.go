package client

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// NoLimit is the value of a limit that is not set.
const NoLimit = -1

// Quota is a directory's limits, and what is charged against them.
type Quota struct {
	Path       string
	NameLimit  int64 // on the names below the directory, plus its own; or NoLimit
	Names      int64
	SpaceLimit int64 // on the lengths of the files below it, each times its replication, in bytes; or NoLimit
	Space      int64 // math.MaxInt64 means that or more
	// Counting means that the cluster is still counting its files after an upgrade or a restore.
	// Names and Space are then too low, and the limits are not enforced.
	Counting bool
	// Replication is what a storage policy gives the new files at the path of Client.QuotaAt or
	// Admin.QuotasAbove. It is 0 if no policy does.
	Replication int
}

// IsSet reports whether there is any limit.
func (q Quota) IsSet() bool { return q.NameLimit != NoLimit || q.SpaceLimit != NoLimit }

// FitsInPlaceOf reports whether a file of size bytes would fit into the quota once old, which is
// not a directory, is removed.
func (q Quota) FitsInPlaceOf(old *Attr, size int64, replication int) bool {
	if old.Mode.IsDir() || old.Nlink > 1 || q.NameLimit != NoLimit && q.Names > q.NameLimit {
		return false
	}
	free := q.SpaceLimit - q.Space + old.Size*int64(old.Replication)
	return q.SpaceLimit == NoLimit || free >= 0 && size <= free/int64(max(1, replication))
}

// QuotaMessage returns the master's sentence for an ErrQuota, which names the directory and its
// limit as HDFS does. It returns "" for other errors, and for an ErrQuota without one, such as that
// of a call that the client had to repeat.
func QuotaMessage(err error) string {
	if !errors.Is(err, ErrQuota) {
		return ""
	}
	return dfserr.ServerWords(err)
}

func quotaOf(m *dfsv1.Quota) Quota {
	q := Quota{Path: string(m.GetPath()), NameLimit: NoLimit, Names: m.GetNames(), SpaceLimit: NoLimit, Space: m.GetSpace(), Counting: m.GetCounting()}
	q.Replication = int(m.GetReplication())
	if l := m.GetLimits(); l != nil && l.Names != nil {
		q.NameLimit = l.GetNames()
	}
	if l := m.GetLimits(); l != nil && l.Space != nil {
		q.SpaceLimit = l.GetSpace()
	}
	return q
}

func quotasOf(list []*dfsv1.Quota) (quotas []Quota) {
	for _, m := range list {
		quotas = append(quotas, quotaOf(m))
	}
	return quotas
}

// QuotaChange has new limits for a directory. A nil field keeps that limit, and NoLimit clears it.
type QuotaChange struct {
	Names *int64 // at least 1
	Space *int64 // bytes
}

// SetQuota changes a directory's limits. Only an administrator may, or a provisioner below its
// directory. A limit below the present use
// is accepted, and stops further growth.
func (a Admin) SetQuota(ctx context.Context, path string, change QuotaChange) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		limits := &dfsv1.QuotaLimits{Names: change.Names, Space: change.Space}
		_, err = ask(ctx, a.c, dfsv1.MasterClient.SetQuota, &dfsv1.SetQuotaRequest{Caller: a.c.caller, Ref: r, Limits: limits})
	}
	return pathErr("setquota", path, err)
}

// Quotas returns the quotas of all directories, in no particular order. Only an administrator may.
func (a Admin) Quotas(ctx context.Context) (all []Quota, err error) {
	for after := uint64(0); ; {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListQuotas, &dfsv1.ListQuotasRequest{After: after})
		if err != nil {
			return nil, err
		}
		all = append(all, quotasOf(reply.GetQuotas())...)
		if after = reply.GetNext(); after == 0 {
			return all, nil
		}
	}
}

// QuotaAt returns, for names and for space, the limit that leaves a file or directory the least.
// The two may be those of different directories at or above it, so Path is empty.
func (c *Client) QuotaAt(ctx context.Context, path string) (Quota, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return Quota{}, pathErr("quota", path, err)
	}
	reply, err := ask(ctx, c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{Caller: c.caller, Ref: r})
	return quotaOf(reply.GetQuota()), pathErr("quota", path, err)
}

// QuotasAbove returns all quotas at and above a file or directory, the nearest first. Any user may
// ask. A quota above the directory to which the client is confined has that directory's path, and
// what is left as its limits.
func (a Admin) QuotasAbove(ctx context.Context, path string) ([]Quota, error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return nil, pathErr("quota", path, err)
	}
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.StatFs, &dfsv1.StatFsRequest{Caller: a.c.caller, Ref: r, ListsQuotas: true})
	return quotasOf(reply.GetQuotas()), pathErr("quota", path, err)
}

// StatFS returns the results of Client.StatFS and Client.QuotaAt.
func (i Inodes) StatFS(ctx context.Context, who Caller, inode InodeID) (FSStats, Quota, error) {
	req := &dfsv1.StatFsRequest{AwaitChunkservers: true, Caller: callerMessage(who), Ref: inodeRef(inode)}
	reply, err := ask(ctx, i.c, dfsv1.MasterClient.StatFs, req)
	return statsOf(reply), quotaOf(reply.GetQuota()), err
}
