package main

import (
	"cmp"
	"context"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

func lsVerbs() []*verb {
	flags := []flagDef{
		{name: "C", help: "print paths only"},
		{name: "d", long: "directory", help: "list directories themselves, not what is in them"},
		{name: "h", long: "human-readable", help: "print sizes as 1.5 K, 64 M"},
		{name: "q", long: "hide-control-chars", help: "print ? for characters that cannot be printed, as always on a terminal"},
		{name: "R", long: "recursive", help: "list what is below, too"},
		{name: "t", help: "newest first"},
		{name: "S", help: "largest first"},
		{name: "r", long: "reverse", help: "the other way round"},
		{name: "u", help: "show and sort by time of last access"},
		{name: "l", help: "accepted: listings are always long"},
		{name: "a", long: "all", help: "accepted: every name is always listed"},
	}
	ls := &verb{
		name: "ls", usage: "[-C] [-d] [-h] [-q] [-R] [-t] [-S] [-r] [-u] [<path> ...]", short: "List files and directories",
		long:  "Columns: permissions, with a + if there is an ACL, replication, owner, group, size in bytes, time of last modification (local), path.",
		flags: flags, printsJSON: true, run: runLs,
	}
	lsr := *ls
	lsr.name, lsr.replaced, lsr.short = "lsr", "ls -R", "Old spelling of ls -R"
	lsr.run = func(ctx context.Context, sh *shell, args []string) error {
		sh.opts["R"] = ""
		return runLs(ctx, sh, args)
	}
	return []*verb{ls, &lsr}
}

// lister prints listings. Column widths only grow during a command, as in HDFS.
type lister struct {
	sh                     *shell
	replWidth, lenWidth    int
	ownerWidth, groupWidth int
	pathsOnly, human, recv bool
	order                  func(a, b operand) int
}

func runLs(ctx context.Context, sh *shell, args []string) error {
	if len(args) == 0 {
		args = []string{"."}
	}
	l := &lister{
		sh: sh, replWidth: 3, lenWidth: 10,
		pathsOnly: sh.opts.on("C"), human: sh.opts.on("h"), recv: sh.opts.on("R"),
		order: lsOrder(sh.opts),
	}
	if sh.opts.on("q") {
		sh.plain = true
	}
	selfOnly := sh.opts.on("d")
	return sh.eachOperand(ctx, args, !selfOnly, nil, func(o operand) error {
		if selfOnly || !o.isDir() {
			l.print([]operand{o})
			return nil
		}
		return l.directory(ctx, o)
	})
}

// lsOrder returns the sort order that the options select, or nil for byte order.
func lsOrder(opts options) func(a, b operand) int {
	var order func(a, b operand) int
	byName := func(a, b operand) int { return strings.Compare(a.path, b.path) }
	when := func(o operand) time.Time { return o.info.Mtime }
	if opts.on("u") {
		when = func(o operand) time.Time { return o.info.Atime }
	}
	switch {
	case opts.on("t"):
		order = func(a, b operand) int { return cmp.Or(when(b).Compare(when(a)), byName(a, b)) }
	case opts.on("S"):
		order = func(a, b operand) int { return cmp.Or(cmp.Compare(b.info.Size, a.info.Size), byName(a, b)) }
	case opts.on("r"):
		order = byName
	default:
		return nil
	}
	if opts.on("r") {
		forward := order
		order = func(a, b operand) int { return forward(b, a) }
	}
	return order
}

// directory lists the entries of dir, recursively with -R.
func (l *lister) directory(ctx context.Context, dir operand) error {
	items, err := l.sh.list(ctx, dir)
	if err != nil {
		return err
	}
	if l.order != nil {
		slices.SortFunc(items, l.order)
	}
	if !l.recv {
		if len(items) > 0 && !l.pathsOnly && !l.sh.json {
			l.sh.printf("Found %d items\n", len(items))
		}
		l.print(items)
		return nil
	}
	l.measure(items)
	for _, item := range items {
		l.row(item)
		if !item.isDir() {
			continue
		}
		if err := l.directory(ctx, item); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			l.sh.fail(withPath(item.shown, err))
		}
	}
	return nil
}

func (l *lister) print(items []operand) {
	l.measure(items)
	for _, item := range items {
		l.row(item)
	}
}

func (l *lister) measure(items []operand) {
	names := l.sh.env.names
	for _, item := range items {
		l.replWidth = max(l.replWidth, len(strconv.Itoa(item.info.Replication)))
		l.lenWidth = max(l.lenWidth, len(strconv.FormatInt(item.info.Size, 10)))
		l.ownerWidth = max(l.ownerWidth, utf8.RuneCountInString(names.User(item.info.UID)))
		l.groupWidth = max(l.groupWidth, utf8.RuneCountInString(names.Group(item.info.GID)))
	}
}

func (l *lister) row(item operand) {
	info := item.info
	if l.sh.json {
		l.sh.printJSON(l.sh.infoJSON(item))
		return
	}
	shown := item.shown
	if l.pathsOnly {
		l.sh.printf("%s\n", shown)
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
	if l.sh.opts.on("u") {
		when = info.Atime
	}
	if info.Mode&fs.ModeSymlink != 0 && info.Target != "" {
		shown += " -> " + info.Target
	}
	names := l.sh.env.names
	more := " "
	if info.hasACL() {
		more = "+"
	}
	l.sh.printf("%s%s%s %s %s %s %s %s\n",
		modeText(info.Mode), more,
		pad(repl, l.replWidth, true),
		pad(names.User(info.UID), l.ownerWidth, false),
		pad(names.Group(info.GID), l.groupWidth, false),
		pad(sizeText(size, l.human), l.lenWidth, true),
		when.In(l.sh.env.zone).Format("2006-01-02 15:04"),
		shown)
}
