package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// stagedAdmin answers the administrative calls from a state that the test sets: dead servers,
// missing chunks, several masters. The files are those of the rig's real cluster.
type stagedAdmin struct {
	cli.ClusterAdmin // nil: the tests of the other calls use a real cluster

	report   client.ClusterReport
	noReport error // returned in place of the report
	totals   client.FSStats
	fsck     client.FsckTotals
	found    []client.Finding
	fsckErr  error                         // ends a check that is not resumed, after its first page
	chunks   map[string][]client.ChunkInfo // by path
	masters  []client.MasterInfo
	settings []client.Setting
	members  []client.Member
}

func (f *stagedAdmin) Chunks(_ context.Context, path string) ([]client.ChunkInfo, error) {
	return f.chunks[path], nil
}

// stagedCursor follows the page that has all findings.
const stagedCursor = "CAESAWE"

func (f *stagedAdmin) Fsck(_ context.Context, _ string, o client.FsckOptions, each func(client.Finding) error) (*client.FsckTotals, error) {
	if o.Resume == stagedCursor {
		return new(f.fsck), nil
	}
	for _, x := range f.found {
		if x.Snapshot != 0 && !o.IncludeSnapshots {
			continue
		}
		if err := each(x); err != nil {
			return nil, err
		}
	}
	if f.fsckErr != nil {
		o.Progress(new(f.fsck), stagedCursor)
		return nil, f.fsckErr
	}
	return new(f.fsck), nil
}

func (f *stagedAdmin) GiveUpChunk(_ context.Context, chunk client.ChunkID, o client.GiveUpOptions) ([]client.Remnant, error) {
	for i, x := range f.found {
		if x.Chunk == chunk && x.Ownerless {
			if !o.DryRun {
				f.found[i].Problem, f.found[i].Left = client.GivenUp, nil
			}
			return x.Left.Replicas, nil
		}
	}
	if chunk == 0xff {
		return nil, client.ErrNotExist
	}
	return nil, refusedf("a file still has it")
}

func (f *stagedAdmin) RevertFile(_ context.Context, path string, o client.RevertOptions) (all []client.Reverted, err error) {
	f.found = slices.DeleteFunc(slices.Clone(f.found), func(x client.Finding) bool {
		if x.Path != path {
			return false
		}
		c := client.Reverted{Index: x.Index, Chunk: x.Chunk, Refusal: "nothing is left"}
		if x.Left != nil && x.Left.Revertible {
			c.Taken, c.Refusal = x.Left.Replicas[0], ""
		} else {
			err = refusedf("%s", c.Refusal)
		}
		all = append(all, c)
		return c.Refusal == "" && !o.DryRun
	})
	return all, err
}

func (f *stagedAdmin) StatFS(context.Context) (client.FSStats, error) { return f.totals, nil }

func (f *stagedAdmin) ClusterReport(context.Context) (*client.ClusterReport, error) {
	if f.noReport != nil {
		return nil, f.noReport
	}
	return new(f.report), nil
}

func (f *stagedAdmin) CreateJoinToken(_ context.Context, o client.TokenOptions) (string, error) {
	if o.Users != nil {
		return fmt.Sprintf("dfs1-client-%s-%s-%v", o.Name, *o.Users, o.Life), nil
	}
	return fmt.Sprintf("dfs1-%s-%s-%v-%d", o.Role, o.Name, o.Life, o.Joins), nil
}

func (f *stagedAdmin) Members(context.Context) ([]client.Member, error) { return f.members, nil }

func (f *stagedAdmin) RevokeMember(_ context.Context, role, name string) error {
	for i, m := range f.members {
		if m.Role == role && m.Name == name {
			f.members[i].Expelled = true
		}
	}
	return nil
}

func (f *stagedAdmin) Settings(context.Context) ([]client.Setting, error) {
	return slices.Clone(f.settings), nil
}

func (f *stagedAdmin) Masters(context.Context) ([]client.MasterInfo, error) {
	return f.masters, nil
}

// TransferLeadership makes the last master the leader.
func (f *stagedAdmin) TransferLeadership(_ context.Context, name string) error {
	for i, m := range f.masters {
		f.masters[i].Leads = name == m.Name || name == "" && i == len(f.masters)-1
	}
	return nil
}

func (f *stagedAdmin) RemoveMaster(_ context.Context, name string, o client.RemoveMasterOptions) error {
	if o.Replace && len(f.masters) < 4 {
		return refusedf("no master without a vote is up to date")
	}
	at := slices.IndexFunc(f.masters, func(m client.MasterInfo) bool { return m.Name == name })
	if at < 0 {
		return refusedf("there is no master %q", name)
	}
	f.masters = slices.Delete(f.masters, at, at+1)
	return nil
}

func (f *stagedAdmin) SetSettings(_ context.Context, values map[string]string) error {
	for name, value := range values {
		at := slices.IndexFunc(f.settings, func(s client.Setting) bool { return s.Name == name })
		if at < 0 {
			return refusedf("no setting is called %q", name)
		}
		f.settings[at].Value, f.settings[at].IsSet, f.settings[at].SetBy = cmp.Or(value, f.settings[at].Default), value != "", "admin/ann"
	}
	return nil
}

func (f *stagedAdmin) RemoveChunkserver(_ context.Context, id client.ServerID, o client.RemoveChunkserverOptions) error {
	for i, s := range f.report.Servers {
		if s.Server == id && s.State != "dead" {
			return refusedf("it is %s", s.State)
		}
		if s.Server == id && !o.DryRun {
			f.report.Servers = slices.Delete(slices.Clone(f.report.Servers), i, i+1)
			break
		}
	}
	return nil
}

func (f *stagedAdmin) DrainChunkserver(_ context.Context, id client.ServerID, o client.DrainOptions) (client.MovePlan, error) {
	for i, s := range f.report.Servers {
		switch {
		case s.Server != id:
		case s.State != "live":
			return client.MovePlan{}, refusedf("it is %s", s.State)
		case !o.DryRun:
			f.report.Servers[i].Draining = true
		}
	}
	return client.MovePlan{Replicas: 2, Bytes: 3 << 20, Targets: 2, Fullest: 64, Emptiest: 60}, nil
}

func (f *stagedAdmin) CancelDrain(_ context.Context, id client.ServerID) error {
	for i, s := range f.report.Servers {
		f.report.Servers[i].Draining = s.Draining && s.Server != id
	}
	return nil
}

func (f *stagedAdmin) Rebalance(_ context.Context, o client.RebalanceOptions) (client.RebalancePlan, error) {
	switch {
	case len(f.report.Servers) < 4:
		return client.RebalancePlan{MovePlan: client.MovePlan{Fullest: 41, Emptiest: 40}, FullestNow: 41, EmptiestNow: 40}, nil
	case !o.DryRun:
		f.report.Rebalance = &client.RebalanceReport{Running: true, Left: 9}
	}
	plan := client.MovePlan{Replicas: 9, Bytes: 5 << 20, Targets: 1, Fullest: 42, Emptiest: 39}
	return client.RebalancePlan{MovePlan: plan, FullestNow: 64, EmptiestNow: 2}, nil
}

func (f *stagedAdmin) CancelRebalance(context.Context) error {
	f.report.Rebalance = nil
	return nil
}

func refusedf(format string, args ...any) error {
	return &client.RefusedError{Reason: fmt.Sprintf(format, args...)}
}
