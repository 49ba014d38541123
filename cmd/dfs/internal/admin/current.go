package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/join"
)

// runCurrent prints which cluster commands use, and why.
func runCurrent(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	env, at := sh.Env, sh.At
	m, err := join.Find(ctx, nil, cmp.Or(at.LoginDir, env.LoginDir()), at.Masters)
	if err != nil {
		return err
	}
	mounted := at.Source == env.RunDir
	if m != nil {
		if given := m.Instead(ctx, nil, at.RunDir, at.Masters); given != nil {
			m, mounted = given, true
		}
	}
	open := join.IsMarkedUnencrypted(env.LoginDir(), at.Masters)
	// Programs may compare jsonWhy, so its values must not change.
	why, jsonWhy := "it is set by "+at.Source, at.Source+" names it"
	switch {
	case at.LoginDir != "":
		why = "this machine runs one of its masters"
		jsonWhy = why
	case mounted:
		why = "this machine has mounted it"
		jsonWhy = why
	case at.Source == env.CurrentFile() && m != nil:
		why, jsonWhy = "you last logged in to this cluster", "it is that of your last login"
	case at.Source == env.CurrentFile():
		why = "'dfs mini' or 'dfs local up' has started it"
		jsonWhy = why
	}
	line := map[string]any{"masters": at.Masters, "source": at.Source, "why": jsonWhy}
	access := "none of your own; a mount on this machine may log you in"
	switch {
	case open:
		access = "not required"
	case m != nil:
		who := m.Holder.Identity()
		until := m.Holder.Ends().In(env.Zone)
		access = fmt.Sprintf("%s %s of cluster %s, until %s", who.Role, who.ID, who.Cluster, until.Format(time.DateOnly))
		line["cluster_id"], line["role"], line["name"], line["until"] = who.Cluster.String(), who.Role, who.ID, until.Format(time.RFC3339)
	case !slices.ContainsFunc(join.Here(env.RunDir), func(a string) bool { return slices.Contains(at.Masters, a) }):
		access = "none: connections are not encrypted"
	}
	if sh.JSON {
		sh.PrintJSON(line)
		return nil
	}
	t := cli.Table{}
	t.Add("Cluster", "at "+strings.Join(at.Masters, ","))
	t.Add("Why", why)
	t.Add("Login", access)
	all, err := join.Kept(env.LoginDir(), nil)
	if err != nil {
		return err
	}
	title := "Others"
	for _, o := range all {
		if m == nil || o.Path() != m.Path() {
			who := o.Holder.Identity()
			t.Add(title, fmt.Sprintf("at %s: %s %s of cluster %s", strings.Join(o.Masters, ","), who.Role, who.ID, who.Cluster))
			title = ""
		}
	}
	t.Print(sh.Out)
	return nil
}
