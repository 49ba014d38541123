package admin

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// listedQuota is a directory's own quota, which may be unset, and those of the directories above.
type listedQuota struct {
	client.Quota
	inherited []client.Quota
}

func runQuotaList(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	var list []listedQuota
	if len(args) == 0 {
		list, err = allQuotas(ctx, sh)
	} else {
		list, err = quotasOf(ctx, sh, args)
	}
	if !sh.JSON {
		printQuotas(sh, list)
		return err
	}
	fields := func(q client.Quota) map[string]any { return cli.AddQuotaFields(map[string]any{"path": q.Path}, q) }
	for _, q := range list {
		line := fields(q.Quota)
		var inherited []map[string]any
		for _, above := range q.inherited {
			inherited = append(inherited, fields(above))
			line["inherited"] = inherited
		}
		sh.PrintJSON(line)
	}
	return err
}

// printQuotas prints each quota once. A directory gets a row of "none" only if no quota applies.
func printQuotas(sh *shell.Shell, list []listedQuota) {
	t := cli.Table{Right: []bool{true, true, true, true, true, true}}
	t.Add("SPACE", "LIMIT", "USE%", "NAMES", "LIMIT", "USE%", "PATH")
	printed := map[client.Quota]bool{}
	for _, l := range list {
		rows := l.inherited
		if l.IsSet() || len(rows) == 0 {
			rows = slices.Concat([]client.Quota{l.Quota}, rows)
		}
		for _, q := range rows {
			if printed[q] {
				continue
			}
			printed[q] = true
			space := usageCells(q, q.Space, q.SpaceLimit, wording.Size)
			names := usageCells(q, q.Names, q.NameLimit, func(n int64) string { return strconv.FormatInt(n, 10) })
			t.Add(slices.Concat(space, names, []string{sh.Text(q.Path)})...)
		}
	}
	if len(t.Rows) > 1 {
		t.Print(sh.Out)
	}
}

// quotasOf returns the quotas that apply to the directories that args name.
func quotasOf(ctx context.Context, sh *shell.Shell, args []string) (list []listedQuota, _ error) {
	dirs, _, err := directories(ctx, sh, args)
	if err != nil {
		return nil, err
	}
	err = sh.EachItem(ctx, dirs, nil, func(o shell.Operand) error {
		own, err := sh.FS.OwnQuota(ctx, o.Path)
		if err != nil {
			return err
		}
		above, err := sh.FS.Admin().QuotasAbove(ctx, o.Path)
		if own.IsSet() && len(above) > 0 {
			above = above[1:]
		}
		own.Path = o.Shown
		list = append(list, listedQuota{own, above})
		return err
	})
	return list, err
}

// allQuotas returns the cluster's quotas, sorted by path. A user who is not an administrator gets
// those of the home directory.
func allQuotas(ctx context.Context, sh *shell.Shell) (list []listedQuota, _ error) {
	if sh.ActsAsOtherUser() {
		return homeQuotas(ctx, sh)
	}
	quotas, err := sh.FS.Admin().Quotas(ctx)
	switch {
	case errors.Is(err, client.ErrNoAccess):
		return homeQuotas(ctx, sh)
	case err == nil && len(quotas) == 0 && !sh.JSON:
		sh.Notify("No directory has a quota. Set one with 'dfs quota set'.")
	}
	slices.SortFunc(quotas, func(a, b client.Quota) int { return strings.Compare(a.Path, b.Path) })
	for _, q := range quotas {
		list = append(list, listedQuota{Quota: q})
	}
	return list, err
}

func homeQuotas(ctx context.Context, sh *shell.Shell) ([]listedQuota, error) {
	home := sh.Home()
	if exists, _ := sh.Exists(ctx, home); !exists {
		return nil, errors.New("only an administrator can list all quotas, and you have no home directory; to see the quotas of a directory, give its path")
	}
	return quotasOf(ctx, sh, []string{home})
}

// usageCells formats the use, the limit and the percentage for one of q's limits.
func usageCells(q client.Quota, used, limit int64, format func(int64) string) []string {
	cells := []string{"-", "none", "-"}
	if limit != client.NoLimit {
		cells[1] = format(limit)
	}
	switch {
	case q.Counting:
		cells[0] = "counting"
	case q.IsSet():
		if cells[0] = format(used); limit != client.NoLimit {
			cells[2] = health.UsedPercent(used, limit) + "%"
		}
	}
	return cells
}
