package fscmd

import (
	"context"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

const findHelp = `An expression consists of these tests and actions:
  -name PATTERN           the name matches a glob pattern
  -iname PATTERN          like -name, but ignore case
  -type f|d|l|p|s|b|c     the entry is a file, directory, symbolic link, fifo, socket, block device or character device
  -size [+-]N[c|k|M|G|T]  the size, rounded up to the unit, is more than (+), less than (-) or exactly N; without a unit, N is in bytes
  -mtime [+-]DAYS         the entry was modified more than (+), less than (-) or exactly DAYS days ago
  -newer FILE             the entry was modified later than FILE
  -maxdepth N             descend at most N levels
  -print, -print0         print the path, followed by a newline or a NUL byte

Combine them with -a (and, which may be omitted), -o (or), ! (not) and parentheses.

Example:
  dfs find /logs -name '*.gz' -mtime +30`

func findVerbs() []*shell.Verb {
	return []*shell.Verb{{
		Name: "find", OnlyReads: true, Usage: "<path> ... <expression> ...", Short: "Find files by name, type, size and time", Raw: true, PrintsJSON: true, Run: runFind,
		Long: findHelp,
	}}
}

// findTest is one condition or a combination of conditions.
type findTest func(ctx context.Context, o shell.Operand) bool

// findParser parses an expression with this grammar:
//
//	or  := and {-o and}
//	and := not {[-a] not}
//	not := ! not | ( or ) | test
type findParser struct {
	sh       *shell.Shell
	ctx      context.Context
	words    []string
	acts     bool // the expression contains -print or -print0
	maxDepth int
}

func runFind(ctx context.Context, sh *shell.Shell, args []string) error {
	at := slices.IndexFunc(args, func(a string) bool {
		return strings.HasPrefix(a, "-") && a != "-" || a == "(" || a == "!"
	})
	if at < 0 {
		at = len(args)
	}
	paths := args[:at]
	if len(paths) == 0 {
		paths = []string{"."}
	}
	p := &findParser{sh: sh, ctx: ctx, words: args[at:], maxDepth: -1}
	test := func(context.Context, shell.Operand) bool { return true }
	if len(p.words) > 0 {
		parsed, err := p.or()
		if err != nil {
			return err
		}
		if len(p.words) > 0 {
			return cli.Usagef("Unexpected argument: %s", p.words[0])
		}
		test = parsed
	}
	if !p.acts {
		inner := test
		test = func(ctx context.Context, o shell.Operand) bool {
			if inner(ctx, o) {
				printFound(sh, o, '\n')
			}
			return true
		}
	}
	return sh.EachOperand(ctx, paths, true, nil, func(o shell.Operand) error {
		return walkDepth(ctx, sh, o, p.maxDepth, func(ctx context.Context, item shell.Operand) error {
			test(ctx, item)
			return nil
		})
	})
}

// walkDepth is like walk, but descends at most limit levels. A negative limit means no limit.
func walkDepth(ctx context.Context, sh *shell.Shell, o shell.Operand, limit int, do func(context.Context, shell.Operand) error) error {
	if limit < 0 {
		return sh.Walk(ctx, o, do)
	}
	if err := do(ctx, o); err != nil {
		return err
	}
	if limit == 0 || !o.IsDir() {
		return ctx.Err()
	}
	items, err := sh.List(ctx, o)
	if err != nil {
		return err
	}
	for _, item := range items {
		if err := walkDepth(ctx, sh, item, limit-1, do); err != nil {
			if ctx.Err() != nil {
				return err
			}
			sh.Fail(cli.WithPath(item.Shown, err))
		}
	}
	return ctx.Err()
}

func printFound(sh *shell.Shell, o shell.Operand, end byte) {
	if sh.JSON {
		sh.PrintJSON(sh.InfoJSON(o))
		return
	}
	sh.Printf("%s%c", o.Shown, end)
}

func (p *findParser) next() (string, bool) {
	if len(p.words) == 0 {
		return "", false
	}
	w := p.words[0]
	p.words = p.words[1:]
	return w, true
}

func (p *findParser) value(of string) (string, error) {
	w, ok := p.next()
	if !ok {
		return "", cli.Usagef("%s needs an argument", of)
	}
	return w, nil
}

func (p *findParser) or() (findTest, error) {
	left, err := p.and()
	for err == nil && len(p.words) > 0 && (p.words[0] == "-o" || p.words[0] == "-or") {
		p.next()
		var right findTest
		right, err = p.and()
		first := left
		left = func(ctx context.Context, o shell.Operand) bool { return first(ctx, o) || right(ctx, o) }
	}
	return left, err
}

func (p *findParser) and() (findTest, error) {
	left, err := p.not()
	for err == nil && len(p.words) > 0 && !slices.Contains([]string{"-o", "-or", ")"}, p.words[0]) {
		if p.words[0] == "-a" || p.words[0] == "-and" {
			p.next()
		}
		var right findTest
		right, err = p.not()
		first := left
		left = func(ctx context.Context, o shell.Operand) bool { return first(ctx, o) && right(ctx, o) }
	}
	return left, err
}

func (p *findParser) not() (findTest, error) {
	word, ok := p.next()
	switch {
	case !ok:
		return nil, cli.Usagef("the expression is incomplete")
	case word == "!" || word == "-not":
		inner, err := p.not()
		return func(ctx context.Context, o shell.Operand) bool { return !inner(ctx, o) }, err
	case word == "(":
		inner, err := p.or()
		if err != nil {
			return nil, err
		}
		if end, _ := p.next(); end != ")" {
			return nil, cli.Usagef("( without )")
		}
		return inner, nil
	}
	return p.test(word)
}

func (p *findParser) test(word string) (findTest, error) {
	switch word {
	case "-print", "-print0":
		p.acts = true
		end := byte('\n')
		if word == "-print0" {
			end = 0
		}
		return func(_ context.Context, o shell.Operand) bool {
			printFound(p.sh, o, end)
			return true
		}, nil
	}
	if !slices.Contains([]string{"-name", "-iname", "-type", "-size", "-mtime", "-newer", "-maxdepth"}, word) {
		return nil, cli.Usagef("Unexpected argument: %s", word)
	}
	value, err := p.value(word)
	if err != nil {
		return nil, err
	}
	switch word {
	case "-type":
		return typeTest(value)
	case "-size":
		return sizeTest(value)
	case "-mtime":
		return p.mtimeTest(value)
	case "-newer":
		return p.newerTest(value)
	case "-maxdepth":
		n, err := strconv.Atoi(value)
		if err != nil || n < 0 {
			return nil, cli.Usagef("-maxdepth needs a number of levels, not %q", value)
		}
		p.maxDepth = n
		return func(context.Context, shell.Operand) bool { return true }, nil
	}
	return nameTest(value, word == "-iname")
}

func nameTest(pattern string, fold bool) (findTest, error) {
	if fold {
		pattern = strings.ToLower(pattern)
	}
	patterns, err := shell.ExpandBraces(pattern)
	if err == nil {
		for _, p := range patterns {
			if _, matchErr := shell.MatchName(p, ""); matchErr != nil {
				err = matchErr
			}
		}
	}
	if err != nil {
		return nil, cli.Usagef("-name: %s", cli.Describe(err))
	}
	return func(_ context.Context, o shell.Operand) bool {
		name := o.Base()
		if name == "" {
			name = "/"
		}
		if fold {
			name = strings.ToLower(name)
		}
		return slices.ContainsFunc(patterns, func(p string) bool {
			ok, _ := shell.MatchName(p, name)
			return ok
		})
	}, nil
}

func typeTest(letter string) (findTest, error) {
	kinds := map[string]func(fs.FileMode) bool{
		"f": fs.FileMode.IsRegular,
		"d": fs.FileMode.IsDir,
		"l": func(m fs.FileMode) bool { return m&fs.ModeSymlink != 0 },
		"p": func(m fs.FileMode) bool { return m&fs.ModeNamedPipe != 0 },
		"s": func(m fs.FileMode) bool { return m&fs.ModeSocket != 0 },
		"c": func(m fs.FileMode) bool { return m&fs.ModeCharDevice != 0 },
		"b": func(m fs.FileMode) bool { return m&fs.ModeDevice != 0 && m&fs.ModeCharDevice == 0 },
	}
	is, ok := kinds[letter]
	if !ok {
		return nil, cli.Usagef("-type needs one of f d l p s b c, not %q", letter)
	}
	return func(_ context.Context, o shell.Operand) bool { return is(o.Info.Mode) }, nil
}

// compareTo splits +N, -N or N into a comparison sign and the number.
func compareTo(text string) (sign byte, rest string) {
	if text != "" && (text[0] == '+' || text[0] == '-') {
		return text[0], text[1:]
	}
	return '=', text
}

func compared(sign byte, have, want int64) bool {
	switch sign {
	case '+':
		return have > want
	case '-':
		return have < want
	}
	return have == want
}

func sizeTest(text string) (findTest, error) {
	sign, number := compareTo(text)
	unit := int64(1)
	if i := strings.LastIndexAny(number, "ckMGT"); i >= 0 && i == len(number)-1 {
		unit = map[byte]int64{'c': 1, 'k': 1 << 10, 'M': 1 << 20, 'G': 1 << 30, 'T': 1 << 40}[number[i]]
		number = number[:i]
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n < 0 {
		return nil, cli.Usagef("-size needs [+-]N[ckMGT], not %q", text)
	}
	return func(_ context.Context, o shell.Operand) bool {
		if !o.Info.Mode.IsRegular() {
			return false
		}
		units := o.Info.Size / unit
		if o.Info.Size%unit != 0 {
			units++
		}
		return compared(sign, units, n)
	}, nil
}

func (p *findParser) mtimeTest(text string) (findTest, error) {
	sign, number := compareTo(text)
	n, err := strconv.ParseInt(number, 10, 32)
	if err != nil || n < 0 {
		return nil, cli.Usagef("-mtime needs [+-]DAYS, not %q", text)
	}
	now := p.sh.Env.Now()
	return func(_ context.Context, o shell.Operand) bool {
		return compared(sign, int64(now.Sub(o.Info.Mtime)/(24*time.Hour)), n)
	}, nil
}

func (p *findParser) newerTest(path string) (findTest, error) {
	if err := shell.RefuseScheme(path); err != nil {
		return nil, err
	}
	o, err := p.sh.Locate(p.ctx, path)
	if err == nil {
		err = p.sh.Fill(p.ctx, &o, true)
	}
	if err != nil {
		return nil, err
	}
	if !o.Exists() {
		return nil, &cli.OperandError{Path: o.Shown, Text: cli.Describe(fs.ErrNotExist), Err: dfserr.ErrNotExist}
	}
	than := o.Info.Mtime
	return func(_ context.Context, o shell.Operand) bool { return o.Info.Mtime.After(than) }, nil
}
