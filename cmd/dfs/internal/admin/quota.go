package admin

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/dfserr"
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
			Name: "ls", OnlyReads: true, Aliases: []string{"list"}, Parent: "quota", Usage: "[<path> ...]", Short: "List quotas and how much of them is used",
			Long: "The command lists the quotas that apply to each directory: its own, and those of the directories above it. " +
				"Without a path, it lists all quotas for an administrator, and those of the home directory for other users. " +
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
	return changeEach(ctx, sh, args, func(o shell.Operand) error {
		if err := sh.FS.Admin().SetQuota(ctx, o.Path, change); err != nil {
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
	return changeEach(ctx, sh, args, func(o shell.Operand) error { return sh.FS.Admin().SetQuota(ctx, o.Path, change) })
}

// directories returns the paths that are directories, and reports the others. all is true if there
// are no others. It refuses an option among the paths.
func directories(ctx context.Context, sh *shell.Shell, args []string) (dirs []shell.Operand, all bool, err error) {
	for _, arg := range args {
		switch {
		case arg == "-storageType":
			return nil, false, cli.Usagef("-storageType is not supported: dfs has no quotas by storage type")
		case strings.HasPrefix(arg, "-"):
			return nil, false, cli.Usagef("Illegal option %s", arg)
		}
	}
	all = true
	for _, arg := range args {
		before, matches := len(dirs), sh.ExpandAll(ctx, []string{arg}, true)
		err = sh.EachItem(ctx, matches, nil, func(o shell.Operand) error {
			if !o.IsDir() {
				return dfserr.ErrNotDir
			}
			dirs = append(dirs, o)
			return nil
		})
		if err != nil {
			return nil, false, err
		}
		all = all && len(matches) > 0 && len(dirs)-before == len(matches)
	}
	return dirs, all, nil
}

// changeEach calls change for each path, but only if all are directories. Any other operand may be
// the rest of a limit, as in "--space 10 GB".
func changeEach(ctx context.Context, sh *shell.Shell, args []string, change func(shell.Operand) error) error {
	dirs, all, err := directories(ctx, sh, args)
	if all {
		return sh.EachItem(ctx, dirs, nil, change)
	}
	if len(dirs) > 0 {
		sh.Notify("%s: no quota was changed", sh.As)
	}
	return err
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
