package fscmd

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The formats of the groups of columns, as in HDFS.
const (
	quotaColumns       = "%12s %15s %15s %15s "
	countColumns       = "%12s %12s %18s "
	storageTypeColumns = "%14s %18s "
	policyColumn       = "%20s "
	snapshotColumns    = "%18s %24s %24s %28s "
)

// countLayout says which columns count prints.
type countLayout struct {
	storageTypes                     []string
	quota, counts, policy, snapshots bool
	human                            bool
}

func runCount(ctx context.Context, sh *shell.Shell, args []string) error {
	types, args, err := cutStorageTypes(sh, args)
	if err != nil {
		return err
	}
	on := sh.Opts.On
	l := countLayout{quota: on("q") || on("u"), counts: !on("u"), policy: on("e"), snapshots: on("s"), human: on("h")}
	if l.quota && on("t") {
		l.storageTypes, l.quota, l.counts = types, false, false
	}
	if on("v") && !sh.JSON {
		l.printHeader(sh)
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		s, err := countOf(ctx, sh, o, l.counts || sh.JSON)
		var retained int64
		if l.snapshots && err == nil {
			retained, err = retainedBelow(ctx, sh, o)
		}
		var policy string
		if l.policy && err == nil {
			policy, err = ecPolicyOf(ctx, sh, o, o.Path)
		}
		switch {
		case err != nil:
		case sh.JSON:
			line := map[string]any{"path": o.Shown, "directories": s.Directories, "files": s.Files, "length": s.Length, "disk_bytes": s.Space}
			if l.snapshots {
				line["snapshot_length"] = retained
			}
			sh.PrintJSON(cli.AddQuotaFields(line, s.Quota))
		default:
			l.printRow(sh, o, s, retained, policy)
		}
		return err
	})
}

// cutStorageTypes returns the storage types of -t, and the paths. The list is optional, so the
// parser has left it among the operands, together with the options that follow it.
func cutStorageTypes(sh *shell.Shell, args []string) (types, paths []string, err error) {
	all := []string{"SSD", "DISK", "ARCHIVE", "PROVIDED", "NVDIMM"}
	if !sh.Opts.On("t") || len(args) < 2 {
		return all, args, nil
	}
	types = strings.Split(strings.ToUpper(args[0]), ",")
	if args[0] == "" || strings.EqualFold(args[0], "all") {
		types = all
	}
	if slices.ContainsFunc(types, func(t string) bool { return t != "RAM_DISK" && !slices.Contains(all, t) }) {
		return all, args, nil
	}
	more, paths, err := sh.Verb.Parse(args[1:])
	maps.Copy(sh.Opts, more)
	return types, paths, err
}

// countOf returns the summary of o. Without totals, it may set only the quota, which needs no walk.
func countOf(ctx context.Context, sh *shell.Shell, o shell.Operand, totals bool) (client.Summary, error) {
	if !totals && o.IsDir() {
		if q, err := sh.FS.OwnQuota(sh.PinnedContext(ctx, o), o.Path); err != nil || !q.Counting {
			s := client.Summary{Quota: q}
			return s, cmp.Or(err, s.Check())
		}
	}
	return summarize(ctx, sh, o)
}

// retainedBelow sums what the snapshots of o, and of the directories below it, retain. Of the
// latter, a user who is not an administrator finds only their own.
func retainedBelow(ctx context.Context, sh *shell.Shell, o shell.Operand) (int64, error) {
	if !o.IsDir() || client.InSnapshot(o.Info.Inode) {
		return 0, nil
	}
	total, top, err := retainedBy(ctx, sh, o.Path)
	if err != nil {
		return 0, err
	}
	dirs, err := sh.FS.Admin().SnapshotDirs(ctx)
	for _, d := range dirs {
		if d.Path == top || d.Snapshots == 0 || !strings.HasPrefix(d.Path, strings.TrimSuffix(top, "/")+"/") {
			continue
		}
		n, _, err := retainedBy(ctx, sh, d.Path)
		if err != nil && !dfserr.IsGone(err) {
			return 0, err
		}
		total += n
	}
	return total, err
}

// retainedBy sums what a directory's own snapshots retain, and returns its path without links.
func retainedBy(ctx context.Context, sh *shell.Shell, dir string) (total int64, resolved string, err error) {
	all, about, err := sh.FS.Snapshots(ctx, dir)
	for _, s := range all {
		if !s.Inherited {
			total += s.Retained
		}
	}
	return total, about.Path, err
}

func (l countLayout) printHeader(sh *shell.Shell) {
	for _, t := range l.storageTypes {
		sh.Printf(storageTypeColumns, t+"_QUOTA", "REM_"+t+"_QUOTA")
	}
	if l.quota {
		sh.Printf(quotaColumns, "QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA")
	}
	if l.counts {
		sh.Printf(countColumns, "DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE")
	}
	if l.policy {
		sh.Printf(policyColumn, "ERASURECODING_POLICY")
	}
	if l.snapshots {
		sh.Printf(snapshotColumns, "SNAPSHOT_LENGTH", "SNAPSHOT_FILE_COUNT", "SNAPSHOT_DIR_COUNT", "SNAPSHOT_SPACE_CONSUMED")
	}
	sh.Printf("PATHNAME\n")
}

func (l countLayout) printRow(sh *shell.Shell, o shell.Operand, s client.Summary, retained int64, policy string) {
	for range l.storageTypes {
		sh.Printf(storageTypeColumns, "none", "inf")
	}
	if l.quota {
		names, namesLeft := l.limitCells(s.Quota.NameLimit, s.Quota.Names)
		space, spaceLeft := l.limitCells(s.Quota.SpaceLimit, s.Quota.Space)
		sh.Printf(quotaColumns, names, namesLeft, space, spaceLeft)
	}
	if l.counts {
		sh.Printf(countColumns, cli.SizeText(s.Directories, l.human), cli.SizeText(s.Files, l.human), cli.SizeText(s.Length, l.human))
	}
	switch {
	case policy != "":
		sh.Printf(policyColumn, "EC:"+policy)
	case l.policy:
		sh.Printf(policyColumn, "Replicated")
	}
	if l.snapshots {
		// The master records neither the number nor the replication of the retained files.
		sh.Printf(snapshotColumns, cli.SizeText(retained, l.human), "0", "0", cli.SizeText(retained*dfs.DefaultReplication, l.human))
	}
	sh.Printf("%s\n", o.Shown)
}

// limitCells formats a limit and what is left of it, which may be negative.
func (l countLayout) limitCells(limit, used int64) (whole, left string) {
	if limit == client.NoLimit {
		return "none", "inf"
	}
	return cli.SizeText(limit, l.human), cli.SizeText(limit-used, l.human)
}
