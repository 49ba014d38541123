package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// verb is one command of the shell. Its options follow Hadoop's CommandFormat: they are single-dash
// words before the operands, and an unknown one exits with status 255. In addition, options may be
// bundled (-rf), and the GNU spellings (--skip-trash, --json) work anywhere before "--".
type verb struct {
	name    string
	parent  string // the parent command, such as "admin"; "" at the top level
	aliases []string
	usage   string // what follows the name in the usage line
	short   string // one line of help
	long    string // more help
	flags   []flagDef
	min     int
	max     int // 0: no limit
	// printsJSON means that the verb supports --json.
	printsJSON bool
	// lenient leaves unknown single-dash words among the operands, for modes like -w.
	lenient bool
	// raw leaves everything but the global options to the verb.
	raw bool
	// replaced names the replacement of a deprecated spelling.
	replaced string
	// report means that the verb escapes names even when the output is not a terminal, so that each
	// name stays on one line.
	report bool
	// noSession means that the verb contacts the masters by itself, and shell.fs stays nil.
	noSession bool
	// timeout bounds the whole verb. Zero means no limit.
	timeout time.Duration
	// onUnreachable, if set, reports in the verb's own format that no cluster is reachable, and
	// returns the verb's result.
	onUnreachable func(sh *shell, why error) error
	run           func(ctx context.Context, sh *shell, args []string) error
}

// flagDef is one option of a verb.
type flagDef struct {
	name  string // Hadoop spelling, without the dash
	long  string // GNU spelling, without the dashes; empty: derived from name if that has several letters
	value string // what the option's value is called; empty: the option takes none
	help  string
	// attached lists letters that may follow the option in the same word (-ptopax).
	attached string
}

func (f flagDef) longName() string {
	if f.long != "" || len(f.name) == 1 {
		return f.long
	}
	var b strings.Builder
	for _, r := range strings.TrimLeft(f.name, "-") {
		if unicode.IsUpper(r) {
			b.WriteByte('-')
			r = unicode.ToLower(r)
		}
		b.WriteRune(r)
	}
	return b.String()
}

// globalFlags are options of every verb.
func globalFlags(printsJSON bool) []flagDef {
	defs := []flagDef{
		{name: "--masters", long: "masters", value: "host:port,…", help: "the cluster's masters (else DFS_MASTERS, else the current cluster)"},
		{name: "fs", long: "fs", value: "dfs://host:port", help: "the same as an address"},
		{name: "--log-level", long: "log-level", value: "level", help: "what the client logs to standard error: off, error, warn, info, debug"},
		{name: "help", long: "help", help: "show this help"},
	}
	if printsJSON {
		defs = append(defs, flagDef{name: "--json", long: "json", help: "print JSON, one object per line"})
	}
	return defs
}

// parse splits args into options and operands.
func (v *verb) parse(args []string) (options, []string, error) {
	opts := options{}
	var operands []string
	globals := globalFlags(v.printsJSON)
	own := v.flags
	if v.raw {
		own = nil
	}
	defs := slices.Concat(own, globals)
	over := false // no more single-dash options: an operand was seen
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" {
			if v.raw {
				operands = append(operands, arg)
			}
			operands = append(operands, args[i+1:]...)
			break
		}
		if !strings.HasPrefix(arg, "-") || arg == "-" || over && !strings.HasPrefix(arg, "--") {
			over = true
			operands = append(operands, arg)
			continue
		}
		def, value, hasValue, ok := findFlag(defs, arg)
		if !ok && !strings.HasPrefix(arg, "--") {
			if bundle, fits := v.bundle(own, arg); fits {
				for _, name := range bundle {
					opts[name] = ""
				}
				continue
			}
		}
		if !ok {
			if v.lenient || v.raw {
				over = over || v.raw
				operands = append(operands, arg)
				continue
			}
			return nil, nil, usagef("Illegal option %s", arg)
		}
		switch {
		case def.value == "" && hasValue && def.attached == "":
			return nil, nil, usagef("Option %s takes no value", arg)
		case def.value != "" && !hasValue:
			if i+1 == len(args) {
				return nil, nil, usagef("Option %s needs a value", arg)
			}
			i++
			value = args[i]
		}
		opts[strings.TrimLeft(def.name, "-")] = value
	}
	if opts.on("help") {
		return opts, operands, nil
	}
	if len(operands) < v.min {
		return nil, nil, usagef("Not enough arguments: expected %d but got %d", v.min, len(operands))
	}
	if v.max > 0 && len(operands) > v.max {
		return nil, nil, usagef("Too many arguments: expected %d but got %d", v.max, len(operands))
	}
	return opts, operands, nil
}

// findFlag looks arg up in any of its spellings: -name, --name, --long, --long=value, -p with
// attached letters.
func findFlag(defs []flagDef, arg string) (def flagDef, value string, hasValue, ok bool) {
	if len(arg) < 2 || arg[0] != '-' {
		return flagDef{}, "", false, false
	}
	if word, double := strings.CutPrefix(arg, "--"); double {
		word, value, hasValue = strings.Cut(word, "=")
		for _, d := range defs {
			if word == d.longName() || word == d.name && len(word) > 1 {
				return d, value, hasValue, true
			}
		}
		return flagDef{}, "", false, false
	}
	word := arg[1:]
	for _, d := range defs {
		if word == d.name {
			return d, "", false, true
		}
	}
	for _, d := range defs {
		if letters, cut := strings.CutPrefix(word, d.name); cut && d.attached != "" && strings.Trim(letters, d.attached) == "" {
			return d, letters, true, true
		}
	}
	return flagDef{}, "", false, false
}

// bundle splits -rf into r and f if every letter is an option without a value.
func (v *verb) bundle(defs []flagDef, arg string) ([]string, bool) {
	var names []string
	for _, r := range arg[1:] {
		i := slices.IndexFunc(defs, func(d flagDef) bool { return d.name == string(r) && d.value == "" })
		if i < 0 {
			return nil, false
		}
		names = append(names, defs[i].name)
	}
	return names, len(names) > 1
}

// shell holds the state of one run of a verb.
type shell struct {
	env  *environ
	fs   *clusterFS
	at   target // the selected cluster
	verb *verb
	opts options
	as   string // the verb as typed
	out  *bufio.Writer
	json bool
	// plain replaces unprintable characters even if standard output is not a terminal.
	plain bool
	// stored, if not nil, says what the verb has stored so far, for the message after an interrupt.
	stored func() string

	// mu guards failed, messages and standard output, which the goroutines of a copy share.
	mu       sync.Mutex
	failed   bool
	messages io.Writer // standard error, or the progress bar's writer
}

// fail prints err, if it is not nil, and marks the command as failed. The command continues.
func (sh *shell) fail(err error) {
	if err == nil {
		return
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.failed = true
	if errors.Is(err, context.Canceled) {
		return // the interrupt is reported once, by the exit status
	}
	sh.out.Flush() // keeps output and errors in order; runVerb reports a failed flush
	text := firstLine(describe(err))
	var known *operandError
	var refused *refusal
	switch {
	case errors.As(err, &refused): // already a single line that names the path
		text = refused.text
	case errors.As(err, &known):
		text = firstLine(known.Error())
	}
	printWrapped(sh.messages, "%s: %s\n", sh.as, printable(text))
}

// notify prints a message on standard error.
func (sh *shell) notify(format string, args ...any) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	printWrapped(sh.messages, format+"\n", shown(args, printable)...)
}

// runVerb runs v with args and returns the exit status.
func runVerb(ctx context.Context, env *environ, v *verb, as string, args []string) int {
	opts, operands, err := v.parse(args)
	if err != nil {
		return reportUsage(env, v, as, err)
	}
	if opts.on("help") {
		printVerbHelp(env, v)
		return exitDone
	}
	sh := &shell{env: env, verb: v, opts: opts, as: as, out: bufio.NewWriterSize(env.out, 64<<10), json: opts.on("json"), messages: env.err}
	if v.replaced != "" {
		sh.notify("%s: DEPRECATED: Please use '%s' instead.", as, v.replaced)
	}
	if v.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, v.timeout)
		defer cancel()
	}
	where, err := findCluster(env, opts, operands)
	var usage *usageError
	if errors.As(err, &usage) {
		return reportUsage(env, v, as, err)
	}
	err = env.asMachineAdmin(ctx, &where, err, v.parent == "admin")
	sh.at = where
	if err == nil && where.loginDir == "" {
		env.announceCluster(ctx, where)
	}
	if err == nil && !v.noSession {
		err = sh.dial(ctx)
	}
	switch {
	case err == nil:
		err = v.run(ctx, sh, operands)
	case v.onUnreachable != nil:
		err = v.onUnreachable(sh, err)
	}
	if flushErr := sh.out.Flush(); err == nil && flushErr != nil {
		err = fmt.Errorf("writing to standard output: %w", flushErr)
	}
	if sh.fs != nil {
		if closeErr := sh.fs.Close(); err == nil && closeErr != nil {
			sh.env.debugf("closing the session: %v", closeErr)
		}
	}
	var exit *exitError
	switch {
	case interrupted(ctx):
		if sh.stored != nil {
			begin := ""
			if env.errIsTerminal {
				begin = "\r" // overwrite the ^C
			}
			sh.notify(begin+"%s: interrupted; %s", as, sh.stored())
		}
		return exitInterrupted
	case errors.As(err, &exit):
		return exit.code
	case errors.As(err, &usage):
		return reportUsage(env, v, as, err)
	case err != nil:
		sh.fail(err)
	}
	if sh.failed {
		return exitFailed
	}
	return exitDone
}

const ownerBits fs.FileMode = 0o700

// newPerm returns the permission bits to request for a new inode. It applies the owner's part of
// the umask, and the client applies the rest. The split lets a copy keep write access to the
// directories that it creates.
func (sh *shell) newPerm(all fs.FileMode) fs.FileMode { return all &^ (sh.env.umask & ownerBits) }

// dial connects to the selected cluster.
func (sh *shell) dial(ctx context.Context) error {
	sh.at.umask = sh.env.umask &^ ownerBits
	cluster, err := sh.env.dial(ctx, sh.at)
	if err != nil {
		return sh.env.unreachable(sh.at, err)
	}
	sh.fs = newClusterFS(sh.env, cluster)
	return nil
}

func reportUsage(env *environ, v *verb, as string, err error) int {
	fmt.Fprintf(env.err, "-%s: %s\n%s\n", as, printable(err.Error()), v.usageLine())
	return exitVerbUsage
}

func (v *verb) usageLine() string {
	call := "dfs [generic options] -" + v.name
	if v.parent != "" {
		call = "dfs " + v.parent + " " + v.name
	}
	return strings.TrimRight("Usage: "+call+" "+v.usage, " ")
}

func printVerbHelp(env *environ, v *verb) {
	text := fmt.Sprintf("%s\n\n%s\n", v.usageLine(), v.description())
	if len(v.aliases) > 0 {
		text += fmt.Sprintf("\nAlso: %s\n", strings.Join(v.aliases, ", "))
	}
	text += "\nOptions:\n" + optionsText(append(slices.Clone(v.flags), globalFlags(v.printsJSON)...))
	env.printHelp(text)
}

// description returns the verb's short and long help.
func (v *verb) description() string {
	return strings.TrimRight(strings.TrimRight(v.short, ".")+".\n"+v.long, "\n")
}

// optionsText formats options as a table.
func optionsText(defs []flagDef) string {
	t := table{}
	for _, d := range defs {
		spelling := d.name
		if !strings.HasPrefix(d.name, "--") {
			spelling = "-" + d.name
		}
		if d.attached != "" {
			spelling += "[" + d.attached + "]"
		}
		if long := "--" + d.longName(); long != "--" && long != spelling {
			spelling += ", " + long
		}
		if d.value != "" {
			spelling += " " + d.value
		}
		t.add("  "+spelling, d.help)
	}
	var b strings.Builder
	t.print(&b)
	return b.String()
}

// noLimit is an explicit max for verbs whose operand count the parser does not limit.
const noLimit = math.MaxInt

// eachOperand expands every argument and calls do for each resulting path, in order. It passes a
// nonexistent path to missing, or reports it if missing is nil. It reports failures and continues
// with the next path.
func (sh *shell) eachOperand(ctx context.Context, args []string, follow bool, missing, do func(operand) error) error {
	return sh.eachItem(ctx, sh.expandAll(ctx, args, follow), missing, do)
}

// expandAll expands every argument. It reports and omits those that fail.
func (sh *shell) expandAll(ctx context.Context, args []string, follow bool) []operand {
	var all []operand
	for _, arg := range args {
		items, err := sh.expand(ctx, arg, follow)
		if err != nil {
			sh.fail(err)
			continue
		}
		all = append(all, items...)
	}
	return all
}

// eachItem calls do for each item that exists and missing for the others; see eachOperand.
func (sh *shell) eachItem(ctx context.Context, items []operand, missing, do func(operand) error) error {
	for _, item := range items {
		var err error
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case item.exists():
			err = do(item)
		case missing != nil:
			err = missing(item)
		default:
			err = failure(item.shown, fs.ErrNotExist)
		}
		var usage *usageError
		if errors.As(err, &usage) {
			return err
		}
		sh.fail(withPath(item.shown, err))
	}
	return ctx.Err()
}

// verbNamed finds a verb by name or alias.
func verbNamed(verbs []*verb, name string) *verb {
	for _, v := range verbs {
		if v.name == name || slices.Contains(v.aliases, name) {
			return v
		}
	}
	return nil
}
