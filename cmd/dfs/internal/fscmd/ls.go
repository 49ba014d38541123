package fscmd

import (
	"cmp"
	"context"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/hdfspolicy"
)

func lsVerbs() []*shell.Verb {
	flags := []shell.Flag{
		{Name: "C", Help: "print paths only"},
		{Name: "d", Long: "directory", Help: "list directories themselves, not their contents"},
		{Name: "h", Long: "human-readable", Help: "print sizes with units, such as 1.5 K or 64 M"},
		{Name: "q", Long: "hide-control-chars", Help: "print ? for unprintable characters; always on for a terminal"},
		{Name: "R", Long: "recursive", Help: "list subdirectories recursively"},
		{Name: "t", Help: "sort by modification time, newest first"},
		{Name: "S", Help: "sort by size, largest first"},
		{Name: "r", Long: "reverse", Help: "reverse the sort order"},
		{Name: "u", Help: "show and sort by the access time instead of the modification time"},
		{Name: "e", Help: "add a column for the erasure coding policy that applies, such as RS-6-3-1024k"},
		{Name: "l", Help: "ignored: ls always uses the long format"},
		{Name: "a", Long: "all", Help: "ignored: ls always lists all entries"},
	}
	ls := &shell.Verb{
		Name: "ls", OnlyReads: true, Usage: "[-C] [-d] [-h] [-q] [-R] [-t] [-S] [-r] [-u] [-e] [<path> ...]", Short: "List files and directories",
		Long:  "The columns are the permissions (followed by + if there is an ACL), replication factor, owner, group, size in bytes, modification time in the local time zone, and path. If the chunkservers that know the size of an open file do not answer, ls shows a lower bound, says so, and exits with status 1.",
		Flags: flags, PrintsJSON: true, Run: runLs,
	}
	lsr := *ls
	lsr.Name, lsr.Replaced, lsr.Short = "lsr", "ls -R", "List directories recursively (deprecated: use ls -R)"
	lsr.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
		sh.Opts["R"] = ""
		return runLs(ctx, sh, args)
	}
	return []*shell.Verb{ls, &lsr}
}

// lister prints listings. Column widths only grow during a command, as in HDFS.
type lister struct {
	sh                     *shell.Shell
	replWidth, lenWidth    int
	ownerWidth, groupWidth int
	policyWidth            int
	pathsOnly, human, recv bool
	order                  func(a, b shell.Operand) int
	policies               map[string]string // for -e: the erasure coding policies, by directory
}

func runLs(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		args = []string{"."}
	}
	l := &lister{
		sh: sh, replWidth: 3, lenWidth: 10,
		pathsOnly: sh.Opts.On("C"), human: sh.Opts.On("h"), recv: sh.Opts.On("R"),
		order: lsOrder(sh.Opts), policies: map[string]string{},
	}
	if sh.Opts.On("q") {
		sh.Plain = true
	}
	selfOnly := sh.Opts.On("d")
	return sh.EachOperand(ctx, args, !selfOnly, nil, func(o shell.Operand) error {
		if selfOnly || !o.IsDir() {
			return l.print(ctx, []shell.Operand{o})
		}
		return l.directory(ctx, o)
	})
}

// lsOrder returns the sort order that the options select, or nil for byte order.
func lsOrder(opts cli.Options) func(a, b shell.Operand) int {
	var order func(a, b shell.Operand) int
	byName := func(a, b shell.Operand) int { return strings.Compare(a.Path, b.Path) }
	when := func(o shell.Operand) time.Time { return o.Info.Mtime }
	if opts.On("u") {
		when = func(o shell.Operand) time.Time { return o.Info.Atime }
	}
	switch {
	case opts.On("t"):
		order = func(a, b shell.Operand) int { return when(b).Compare(when(a)) }
	case opts.On("S"):
		order = func(a, b shell.Operand) int { return cmp.Compare(b.Info.Size, a.Info.Size) }
	case opts.On("r"):
		order = byName
	default:
		return nil
	}
	if opts.On("r") {
		forward := order
		order = func(a, b shell.Operand) int { return forward(b, a) }
	}
	return func(a, b shell.Operand) int { return cmp.Or(order(a, b), byName(a, b)) } // -r does not reverse ties
}

// directory lists the entries of dir, recursively with -R.
func (l *lister) directory(ctx context.Context, dir shell.Operand) error {
	items, err := l.sh.List(ctx, dir)
	if err != nil {
		return err
	}
	if l.order != nil {
		slices.SortFunc(items, l.order)
	}
	if !l.recv {
		if len(items) > 0 && !l.pathsOnly && !l.sh.JSON {
			l.sh.Printf("Found %d items\n", len(items))
		}
		return l.print(ctx, items)
	}
	if err := l.measure(ctx, items); err != nil {
		return err
	}
	for _, item := range items {
		l.row(item)
		if !item.IsDir() {
			continue
		}
		if err := l.directory(ctx, item); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			l.sh.Fail(cli.WithPath(item.Shown, err))
		}
	}
	return nil
}

func (l *lister) print(ctx context.Context, items []shell.Operand) error {
	if err := l.measure(ctx, items); err != nil {
		return err
	}
	for _, item := range items {
		l.row(item)
	}
	return nil
}

func (l *lister) measure(ctx context.Context, items []shell.Operand) error {
	names := l.sh.Env.Names
	for _, item := range items {
		if err := l.loadPolicy(ctx, item); err != nil {
			return err
		}
		l.replWidth = max(l.replWidth, len(strconv.Itoa(item.Info.Replication)))
		l.lenWidth = max(l.lenWidth, len(strconv.FormatInt(item.Info.Size, 10)))
		l.policyWidth = max(l.policyWidth, len(l.policyOf(item)))
		l.ownerWidth = max(l.ownerWidth, utf8.RuneCountInString(names.User(item.Info.UID)))
		l.groupWidth = max(l.groupWidth, utf8.RuneCountInString(names.Group(item.Info.GID)))
	}
	return nil
}

// policyDir returns the directory whose policy an item shows.
func policyDir(item shell.Operand) string {
	if item.IsDir() {
		return item.Path
	}
	return path.Dir(item.Path)
}

// loadPolicy asks for an item's policy if the listing shows it, once for each directory.
func (l *lister) loadPolicy(ctx context.Context, item shell.Operand) error {
	dir := policyDir(item)
	if _, known := l.policies[dir]; known || !l.sh.Opts.On("e") {
		return nil
	}
	name, err := ecPolicyOf(ctx, l.sh, item, dir)
	l.policies[dir] = name
	return err
}

// ecPolicyOf returns the name of the erasure coding policy at a path that belongs to an item. It
// returns "" if there is none, as in a snapshot, or the item is gone.
func ecPolicyOf(ctx context.Context, sh *shell.Shell, item shell.Operand, at string) (string, error) {
	if client.InSnapshot(item.Info.Inode) {
		return "", nil
	}
	p, err := hdfspolicy.ECAt(ctx, sh.FS.Admin(), at)
	if dfserr.IsGone(err) {
		err = nil
	}
	return p.Name, err
}

// policyOf returns the column of -e.
func (l *lister) policyOf(item shell.Operand) string {
	switch name := l.policies[policyDir(item)]; {
	case item.Info.Mode.IsRegular():
		return cmp.Or(name, "Replicated")
	case item.IsDir():
		return name
	}
	return ""
}

func (l *lister) row(item shell.Operand) {
	info := item.Info
	if l.sh.JSON {
		l.sh.PrintJSON(l.sh.InfoJSON(item))
		return
	}
	shown := item.Shown
	if l.pathsOnly {
		l.sh.Printf("%s\n", shown)
		return
	}
	size := info.Size
	repl := strconv.Itoa(info.Replication)
	if !info.Mode.IsRegular() {
		repl = "-"
	}
	if info.Mode.IsDir() {
		size = 0
	}
	when := info.Mtime
	if l.sh.Opts.On("u") {
		when = info.Atime
	}
	if info.Mode&fs.ModeSymlink != 0 && info.Target != "" {
		shown += " -> " + info.Target
	}
	names := l.sh.Env.Names
	more := " "
	if info.HasACL() {
		more = "+"
	}
	group := cli.Pad(names.Group(info.GID), l.groupWidth, false)
	if l.sh.Opts.On("e") {
		group += " " + cli.Pad(l.policyOf(item), l.policyWidth, true)
	}
	l.sh.Printf("%s%s%s %s %s %s %s %s\n",
		cli.ModeText(info.Mode), more,
		cli.Pad(repl, l.replWidth, true),
		cli.Pad(names.User(info.UID), l.ownerWidth, false),
		group,
		cli.Pad(cli.SizeText(size, l.human), l.lenWidth, true),
		when.In(l.sh.Env.Zone).Format("2006-01-02 15:04"),
		shown)
	if err := item.SizeKnown(); err != nil {
		l.sh.Fail(err)
	}
}
