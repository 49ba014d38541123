package web

import (
	"cmp"
	"context"
	"slices"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
)

// Classes, coded data and storage policies, as far as the user may see them.

// policyView is a storage policy, as the pages show it.
type policyView struct {
	client.Policy
	From *crumb // the directory from which it is inherited, if the user may see that
}

// policyOf returns the policy that applies to a path. It returns nil if there is none, or the
// leader does not tell.
func (q *request) policyOf(ctx context.Context, p string, info *client.FileInfo) *policyView {
	if client.InSnapshot(info.Attr.Inode) {
		return nil
	}
	applied, _ := q.FS.Admin().PolicyAt(ctx, p)
	if applied == nil {
		return nil
	}
	view := &policyView{Policy: applied.Policy}
	if applied.Inherited && applied.Dir != "" && within(applied.Dir, q.Path) {
		view.From = &crumb{applied.Dir, q.link("/files", applied.Dir)}
	}
	return view
}

// policyRow is a policy and its progress.
type policyRow struct {
	client.PolicyStatus
	Link string
	View policyView
}

// policyRows returns the policies in the user's tree, by path. It returns none unless the user is
// root, because without certificates the leader takes every caller for an administrator.
func (q *request) policyRows(ctx context.Context) (rows []policyRow) {
	if q.User.UID != 0 {
		return nil
	}
	all, _ := q.FS.Admin().PolicyStatus(ctx, q.Path) // the page then shows the command instead
	for _, s := range all {
		rows = append(rows, policyRow{s, q.link("/files", s.Path), policyView{Policy: s.Policy.Policy}})
	}
	slices.SortFunc(rows, func(a, b policyRow) int { return cmp.Compare(a.Path, b.Path) })
	return rows
}

// storage sums up the coded data and the policies for the overview.
type storage struct {
	Saved    int64 // bytes
	Replicas int   // with which Saved compares
	States   []health.PolicyState
}

func storageOf(r *client.ClusterReport) storage {
	return storage{health.Saved(r.Coding), dfs.DefaultReplication, health.PolicyStates(r.Policies)}
}

// classRow is a class in a table.
type classRow struct {
	client.ClassReport
	Gauge gauge
}

// classRows returns the classes, unless there is only the default one.
func classRows(r *client.ClusterReport) (rows []classRow) {
	if !health.HasClasses(r) {
		return nil
	}
	for _, c := range r.Classes {
		rows = append(rows, classRow{c, gaugeOf(c.Used, c.Free)})
	}
	return rows
}
