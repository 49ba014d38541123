package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/dfserr"
	"dfs/internal/health"
	"dfs/internal/wording"
)

// QuotaVerbs returns the verbs of `dfs quota`.
func QuotaVerbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "set", Parent: "quota", Usage: "[--space <size>] [--names <n>] <path> ...", Short: "Limit the space or the number of names below a directory",
			Long: `Space includes every replica: at the default of three, a limit of 30T holds 10T of files. Units are powers of 1024. A limit below the present use is accepted, and stops further growth. Only administrators can set quotas.

Example:
  dfs quota set --space 30T --names 5000000 /teams/vision`,
			Flags: []shell.Flag{
				{Name: "space", Value: "size", Help: "limit on the files' lengths times their replication, such as 10T or 1.5g"},
				{Name: "names", Value: "n", Help: "limit on the number of files, directories and links, including the directory itself"},
			},
			Min: 1, Run: runQuotaSet,
		},
		{
			Name: "clear", Parent: "quota", Usage: "[--space] [--names] <path> ...", Short: "Remove the limits of a directory",
			Flags: []shell.Flag{{Name: "space", Help: "remove only the limit on space"}, {Name: "names", Help: "remove only the limit on names"}},
			Min:   1, Run: runQuotaClear,
		},
		{
			Name: "ls", Aliases: []string{"list"}, Parent: "quota", Usage: "[<path> ...]", Short: "List quotas and how much of them is used",
			Long: "Without a path, the command lists all quotas, which only administrators may do. " +
				"After an upgrade or a restore it shows \"counting\" until the cluster has counted its files and enforces the limits.",
			Max: shell.NoLimit, PrintsJSON: true, Report: true, ForAnyUser: true, Run: runQuotaList,
		},
	}
}

// HadoopQuotaVerbs returns the quota commands of HDFS's dfsadmin.
func HadoopQuotaVerbs() []*shell.Verb {
	// set takes the limit from the first operand. It is lenient so that a negative one gets here.
	set := func(name, option string) *shell.Verb {
		return &shell.Verb{
			Name: name, Parent: "admin", Usage: "<quota> <path> ...", Short: "Set the limit on " + option + ", in HDFS's syntax", Min: 2, Lenient: true,
			Run: func(ctx context.Context, sh *shell.Shell, args []string) error {
				sh.Opts[option] = args[0]
				return runQuotaSet(ctx, sh, args[1:])
			},
		}
	}
	remove := func(name, option string) *shell.Verb {
		return &shell.Verb{
			Name: name, Parent: "admin", Usage: "<path> ...", Short: "Clear the limit on " + option + ", in HDFS's syntax", Min: 1,
			Run: func(ctx context.Context, sh *shell.Shell, args []string) error {
				sh.Opts[option] = ""
				return runQuotaClear(ctx, sh, args)
			},
		}
	}
	return []*shell.Verb{set("setQuota", "names"), remove("clrQuota", "names"), set("setSpaceQuota", "space"), remove("clrSpaceQuota", "space")}
}

func runQuotaSet(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	var change client.QuotaChange
	if text, ok := sh.Opts["names"]; ok {
		if change.Names, err = parseNameLimit(text); err != nil {
			return err
		}
	}
	if text, ok := sh.Opts["space"]; ok {
		if change.Space, err = parseSpaceLimit(text); err != nil {
			return err
		}
	}
	if change == (client.QuotaChange{}) {
		return cli.Usagef("Specify a limit with --space, --names or both")
	}
	return eachDirectory(ctx, sh, args, func(o shell.Operand) error {
		if err := sh.FS.SetQuota(ctx, o.Path, change); err != nil {
			return err
		}
		if sh.Verb.Parent == "quota" { // HDFS's commands print nothing
			warnOfQuota(ctx, sh, o)
		}
		return nil
	})
}

// warnOfQuota tells the user if a new quota is already exceeded, or is not enforced yet.
func warnOfQuota(ctx context.Context, sh *shell.Shell, o shell.Operand) {
	switch q, err := sh.FS.OwnQuota(ctx, o.Path); {
	case err != nil: // the quota is set in any case
	case q.Counting:
		sh.Notify("%s: the quota of %s takes effect when the cluster has counted its files", sh.As, o.Shown)
	case q.SpaceLimit != client.NoLimit && q.Space > q.SpaceLimit:
		sh.Notify("%s: %s already uses %s with all replicas, so its files cannot grow", sh.As, o.Shown, wording.Size(q.Space))
	case q.NameLimit != client.NoLimit && q.Names > q.NameLimit:
		sh.Notify("%s: %s already has %d names, so it cannot get more", sh.As, o.Shown, q.Names)
	}
}

func runQuotaClear(ctx context.Context, sh *shell.Shell, args []string) error {
	var change client.QuotaChange
	names, space := sh.Opts.On("names"), sh.Opts.On("space")
	if names || !space {
		change.Names = new(int64(client.NoLimit))
	}
	if space || !names {
		change.Space = new(int64(client.NoLimit))
	}
	return eachDirectory(ctx, sh, args, func(o shell.Operand) error { return sh.FS.SetQuota(ctx, o.Path, change) })
}

// eachDirectory calls do for each path that is a directory, and reports the others. It refuses an
// option among the paths before it does anything, because that was meant to restrict the command.
func eachDirectory(ctx context.Context, sh *shell.Shell, args []string, do func(shell.Operand) error) error {
	for _, arg := range args {
		switch {
		case arg == "-storageType":
			return cli.Usagef("-storageType is not supported: dfs has no storage types")
		case strings.HasPrefix(arg, "-"):
			return cli.Usagef("Illegal option %s", arg)
		}
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if !o.IsDir() {
			return dfserr.ErrNotDir
		}
		return do(o)
	})
}

const clearHint = "; 'dfs quota clear' removes a limit"

func parseNameLimit(text string) (*int64, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	switch {
	case errors.Is(err, strconv.ErrSyntax):
		return nil, cli.Usagef("%q is not a number of names such as 1000000", text)
	case n < 1:
		return nil, cli.Usagef("The limit on names must be at least 1, because the directory itself counts" + clearHint)
	case err != nil:
		return nil, cli.Usagef("The limit of %s names is too large: it must be below 2^63", text)
	}
	return &n, nil
}

func parseSpaceLimit(text string) (*int64, error) {
	number, unit := conf.CutSize(text)
	digits := strings.TrimPrefix(number, "-")
	if unit != "" {
		digits = strings.Replace(digits, ".", "", 1)
	}
	var size conf.Size
	switch {
	case digits == "" || strings.Trim(digits, "0123456789") != "": // also 1,5g, which would be read as 15g
		return nil, cli.Usagef("%q is not a size such as 10T or 1.5g", text)
	case number[0] == '-':
		return nil, cli.Usagef("The limit on space must not be negative" + clearHint)
	case size.UnmarshalText([]byte(text)) != nil:
		return nil, cli.Usagef("The limit of %s is too large: it must be below 8 EiB", text)
	}
	return new(int64(size)), nil
}

func runQuotaList(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	var quotas []client.Quota
	if len(args) == 0 {
		quotas, err = allQuotas(ctx, sh)
	} else {
		err = eachDirectory(ctx, sh, args, func(o shell.Operand) error {
			q, err := sh.FS.OwnQuota(ctx, o.Path)
			if q.Path = o.Shown; err == nil {
				quotas = append(quotas, q)
			}
			return err
		})
	}
	t := cli.Table{Right: []bool{true, true, true, true, true, true}}
	t.Add("SPACE", "LIMIT", "USE%", "NAMES", "LIMIT", "USE%", "PATH")
	for _, q := range quotas {
		if sh.JSON {
			sh.PrintJSON(cli.AddQuotaFields(map[string]any{"path": q.Path}, q))
			continue
		}
		space := usageCells(q, q.Space, q.SpaceLimit, wording.Size)
		names := usageCells(q, q.Names, q.NameLimit, func(n int64) string { return strconv.FormatInt(n, 10) })
		t.Add(slices.Concat(space, names, []string{sh.Text(q.Path)})...)
	}
	if len(t.Rows) > 1 {
		t.Print(sh.Out)
	}
	return err
}

// allQuotas returns the cluster's quotas, sorted by path.
func allQuotas(ctx context.Context, sh *shell.Shell) ([]client.Quota, error) {
	if err := sh.RequireSuperuser(); err != nil {
		return nil, err
	}
	quotas, err := sh.FS.Quotas(ctx)
	switch {
	case errors.Is(err, client.ErrUnsupported):
		return nil, errors.New("the masters do not support quotas: upgrade them")
	case errors.Is(err, client.ErrNoAccess):
		return nil, fmt.Errorf("%s; to see the quota of one directory, give its path", cli.Sentence(err))
	case err == nil && len(quotas) == 0 && !sh.JSON:
		sh.Notify("No directory has a quota. Set one with 'dfs quota set'.")
	}
	slices.SortFunc(quotas, func(a, b client.Quota) int { return strings.Compare(a.Path, b.Path) })
	return quotas, err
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
