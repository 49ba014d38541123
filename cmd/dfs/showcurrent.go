package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/join"
)

// runCurrent prints which cluster commands use, and why.
func runCurrent(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	env, at := sh.env, sh.at
	m, err := join.Find(ctx, nil, cmp.Or(at.loginDir, env.loginDir()), at.masters)
	if err != nil {
		return err
	}
	mounted := at.source == env.runDir
	if m != nil {
		if given := m.Instead(ctx, nil, at.runDir, at.masters); given != nil {
			m, mounted = given, true
		}
	}
	open := join.IsMarkedUnencrypted(env.loginDir(), at.masters)
	why := at.source + " names it"
	switch {
	case at.loginDir != "":
		why = "this machine runs one of its masters"
	case mounted:
		why = "this machine has mounted it"
	case at.source == env.currentFile() && m != nil:
		why = "it is that of your last login"
	case at.source == env.currentFile():
		why = "'dfs mini' or 'dfs local up' has started it"
	}
	line := map[string]any{"masters": at.masters, "source": at.source, "why": why}
	access := "none of yours; this machine's mount may let you in"
	switch {
	case open:
		access = "it takes no login"
	case m != nil:
		who := m.Holder.Identity()
		until := m.Holder.Ends().In(env.zone)
		access = fmt.Sprintf("%s %s of cluster %s, until %s", who.Role, who.ID, who.Cluster, until.Format(time.DateOnly))
		line["cluster_id"], line["role"], line["name"], line["until"] = who.Cluster.String(), who.Role, who.ID, until.Format(time.RFC3339)
	case !slices.ContainsFunc(join.Here(env.runDir), func(a string) bool { return slices.Contains(at.masters, a) }):
		access = "none: connections are not encrypted"
	}
	if sh.json {
		sh.printJSON(line)
		return nil
	}
	t := table{}
	t.add("Cluster", "at "+strings.Join(at.masters, ","))
	t.add("Why", why)
	t.add("Login", access)
	all, err := join.Kept(env.loginDir(), nil)
	if err != nil {
		return err
	}
	title := "Others"
	for _, o := range all {
		if m == nil || o.Path() != m.Path() {
			who := o.Holder.Identity()
			t.add(title, fmt.Sprintf("at %s: %s %s of cluster %s", strings.Join(o.Masters, ","), who.Role, who.ID, who.Cluster))
			title = ""
		}
	}
	t.print(sh.out)
	return nil
}
