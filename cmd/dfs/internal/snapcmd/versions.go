package snapcmd

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// earlierVersions yields the versions before t.newest, newest first. An error ends the sequence.
func (t target) earlierVersions(ctx context.Context, sh *shell.Shell) iter.Seq2[client.FileVersion, error] {
	return func(yield func(client.FileVersion, error) bool) {
		for v, err := range sh.FS.Versions(ctx, t.Path, time.Time{}) {
			if (err != nil || v.Snapshot.ID < t.newest.Snapshot.ID) && !yield(v, err) {
				return
			}
		}
	}
}

// distinctVersion stands for the consecutive snapshots in which a path is the same.
type distinctVersion struct {
	client.FileVersion             // in the newest of them
	changes            *difference // since the version before; nil for the oldest, or if notCompared
	notCompared        bool        // it may be the same as the version before
}

// distinctVersions returns the versions of a path, newest first. After an error, it returns those
// that it has found.
func distinctVersions(ctx context.Context, sh *shell.Shell, t target) ([]distinctVersion, error) {
	c := &comparer{sh: sh}
	all, later := []distinctVersion{{FileVersion: t.newest}}, t.newest
	for v, err := range t.earlierVersions(ctx, sh) {
		if err != nil {
			return all, err
		}
		d, err := c.compare(ctx, v, later)
		later = v
		switch last := &all[len(all)-1]; {
		case err != nil:
			last.notCompared = true
		case d.isEmpty():
			continue
		default:
			last.changes = &d
		}
		all = append(all, distinctVersion{FileVersion: v})
	}
	return all, nil
}

// listVersions is undelete --list.
func listVersions(ctx context.Context, sh *shell.Shell, targets []target) {
	table := cli.Table{Right: []bool{false, true}}
	table.Add("TAKEN", "SIZE", "CHANGES", "PATH")
	for _, t := range targets {
		versions, err := distinctVersions(ctx, sh, t)
		if sh.Fail(cli.Explain(t.Shown, err)); ctx.Err() != nil {
			return
		}
		for _, v := range versions {
			if sh.JSON {
				sh.PrintJSON(v.json().WithPath("path", t.Path))
				continue
			}
			size := "-" // snapshots keep no totals of directories
			if v.Info.Mode().IsRegular() {
				size = wording.Size(v.Info.Size())
			}
			table.Add(sh.LocalTime(v.Snapshot.Time), size, v.describeChanges(), cli.Escaped(v.Path))
		}
	}
	if len(table.Rows) > 1 {
		table.Print(sh.Out)
	}
}

func (v distinctVersion) describeChanges() string {
	d := v.changes
	switch {
	case v.notCompared:
		return "not compared"
	case d == nil:
		return "-"
	case !v.Info.IsDir() && d.modified > 0:
		return "modified"
	}
	var parts []string
	add := func(files int64, how string) {
		if files > 0 {
			parts = append(parts, fmt.Sprint(files, " ", how))
		}
	}
	add(d.added, "added")
	add(d.removed, "removed")
	add(d.modified, "modified")
	return cmp.Or(strings.Join(parts, ", "), "names or permissions")
}

// json returns a line of --list --json; a documented format.
func (v distinctVersion) json() shell.Object {
	line := versionJSON(v.FileVersion)
	if d := v.changes; d != nil {
		line["changes"] = shell.Object{"added": d.added, "removed": d.removed, "modified": d.modified}
	}
	return line
}

// versionJSON returns the fields that --json prints for any version.
func versionJSON(v client.FileVersion) shell.Object {
	fields := shell.Object{"time": v.Snapshot.Time.UTC().Format(time.RFC3339Nano), "type": cli.TypeWord(v.Info.Mode())}
	if v.Info.Mode().IsRegular() {
		fields["length"] = v.Info.Size()
	}
	return fields.WithPath("snapshot", v.Snapshot.Name).WithPath("source", v.Path)
}
