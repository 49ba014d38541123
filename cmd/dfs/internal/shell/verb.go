package shell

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

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// Verb is one command of the shell. Its options follow Hadoop's CommandFormat: they are single-dash
// words before the operands, and an unknown one exits with status 255. In addition, options may be
// bundled (-rf), and the GNU spellings (--skip-trash, --json) work anywhere before "--".
type Verb struct {
	Name    string
	Parent  string // the parent command, such as "admin"; "" at the top level
	Aliases []string
	Usage   string // what follows the name in the usage line
	Short   string // one line of help
	Long    string // more help
	Flags   []Flag
	Min     int
	Max     int // 0: no limit
	// PrintsJSON means that the verb supports --json.
	PrintsJSON bool
	// Lenient leaves unknown single-dash words among the operands, for modes like -w.
	Lenient bool
	// Raw leaves everything but the global options to the verb.
	Raw bool
	// Replaced names the replacement of a deprecated spelling.
	Replaced string
	// Report means that the verb escapes names even when the output is not a terminal, so that each
	// name stays on one line.
	Report bool
	// OnlyReads means that the verb changes nothing in the cluster; see Shell.checkAbsolute.
	OnlyReads bool
	// ForAnyUser exempts a verb of `dfs admin` from Shell.RequireSuperuser.
	ForAnyUser bool
	// PrefersAdmin means that the verb, like those of `dfs admin`, runs as an administrator if the
	// user can read the key of this machine's master.
	PrefersAdmin bool
	// NoSession means that the verb contacts the masters by itself, and Shell.FS stays nil.
	NoSession bool
	// Connects means that the verb calls Shell.Connect by itself.
	Connects bool
	// Timeout bounds the whole verb. Zero means no limit.
	Timeout time.Duration
	// OnUnreachable, if set, reports in the verb's own format that no cluster is reachable, and
	// returns the verb's result.
	OnUnreachable func(sh *Shell, why error) error
	Run           func(ctx context.Context, sh *Shell, args []string) error
}

// Flag is one option of a verb.
type Flag struct {
	Name  string // Hadoop spelling, without the dash
	Long  string // GNU spelling, without the dashes; empty: derived from name if that has several letters
	Value string // what the option's value is called; empty: the option takes none
	Help  string
	// Attached lists letters that may follow the option in the same word (-ptopax).
	Attached string
	// Repeats means that the option may be given several times; see cli.Options.All.
	Repeats bool
}

func (f Flag) longName() string {
	if f.Long != "" || len(f.Name) == 1 {
		return f.Long
	}
	var b strings.Builder
	for _, r := range strings.TrimLeft(f.Name, "-") {
		if unicode.IsUpper(r) {
			b.WriteByte('-')
			r = unicode.ToLower(r)
		}
		b.WriteRune(r)
	}
	return b.String()
}

// GlobalFlags are options of every verb.
func GlobalFlags(printsJSON bool) []Flag {
	defs := []Flag{
		{Name: "--masters", Long: "masters", Value: "host:port,…", Help: "addresses of the masters; defaults to DFS_MASTERS, then to the current cluster"},
		{Name: "fs", Long: "fs", Value: "dfs://host:port", Help: "like --masters, but as a URI"},
		{Name: "D", Value: "property=value", Repeats: true, Help: "set a Hadoop property, such as dfs.replication=2"},
		{Name: "conf", Value: "file", Repeats: true, Help: "read Hadoop properties from a file such as core-site.xml"},
		{Name: "--log-level", Long: "log-level", Value: "level", Help: "level of the client's log on standard error: off, error, warn, info, debug or trace"},
		{Name: "help", Long: "help", Help: "show this help"},
	}
	if printsJSON {
		defs = append(defs, Flag{Name: "--json", Long: "json", Help: "print JSON, one object per line"})
	}
	return defs
}

// Parse splits args into options and operands.
func (v *Verb) Parse(args []string) (cli.Options, []string, error) {
	opts := cli.Options{}
	var operands []string
	globals := GlobalFlags(v.PrintsJSON)
	own := v.Flags
	if v.Raw {
		own = nil
	}
	defs := slices.Concat(own, globals)
	over := false // no more single-dash options: an operand was seen
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" {
			if v.Raw {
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
		def, value, hasValue, ok := FindFlag(defs, arg)
		if !ok && !strings.HasPrefix(arg, "--") {
			if bundle, fits := v.bundle(own, arg); fits {
				for _, name := range bundle {
					opts[name] = ""
				}
				continue
			}
		}
		if !ok {
			if v.Lenient || v.Raw {
				over = over || v.Raw
				operands = append(operands, arg)
				continue
			}
			return nil, nil, cli.Usagef("Illegal option %s", arg)
		}
		switch {
		case def.Value == "" && hasValue && def.Attached == "":
			return nil, nil, cli.Usagef("Option %s takes no value", arg)
		case def.Value != "" && !hasValue:
			if i+1 == len(args) {
				return nil, nil, cli.Usagef("Option %s needs a value", arg)
			}
			i++
			value = args[i]
		}
		if def.Repeats {
			opts.Add(def.Name, value)
			continue
		}
		opts[strings.TrimLeft(def.Name, "-")] = value
	}
	if opts.On("help") {
		return opts, operands, nil
	}
	if len(operands) < v.Min {
		return nil, nil, cli.Usagef("Not enough arguments: expected %d but got %d", v.Min, len(operands))
	}
	if v.Max > 0 && len(operands) > v.Max {
		return nil, nil, cli.Usagef("Too many arguments: expected %d but got %d", v.Max, len(operands))
	}
	return opts, operands, nil
}

// FindFlag looks arg up in any of its spellings: -name, --name, --long, --long=value, -p with
// attached letters, -Dproperty=value.
func FindFlag(defs []Flag, arg string) (def Flag, value string, hasValue, ok bool) {
	if len(arg) < 2 || arg[0] != '-' {
		return Flag{}, "", false, false
	}
	if word, double := strings.CutPrefix(arg, "--"); double {
		word, value, hasValue = strings.Cut(word, "=")
		for _, d := range defs {
			if word == d.longName() || word == d.Name && len(word) > 1 {
				return d, value, hasValue, true
			}
		}
		return Flag{}, "", false, false
	}
	word := arg[1:]
	for _, d := range defs {
		if word == d.Name {
			return d, "", false, true
		}
	}
	for _, d := range defs {
		if letters, cut := strings.CutPrefix(word, d.Name); cut && d.Attached != "" && strings.Trim(letters, d.Attached) == "" {
			return d, letters, true, true
		}
		if d.Name == "D" && word[0] == 'D' && strings.Contains(word, "=") {
			return d, word[1:], true, true
		}
	}
	return Flag{}, "", false, false
}

// bundle splits -rf into r and f if every letter is an option without a value.
func (v *Verb) bundle(defs []Flag, arg string) ([]string, bool) {
	var names []string
	for _, r := range arg[1:] {
		i := slices.IndexFunc(defs, func(d Flag) bool { return d.Name == string(r) && d.Value == "" })
		if i < 0 {
			return nil, false
		}
		names = append(names, defs[i].Name)
	}
	return names, len(names) > 1
}

// Shell holds the state of one run of a verb.
type Shell struct {
	Env  *cli.Env
	FS   *FS
	At   cli.Target // the selected cluster
	Verb *Verb
	Opts cli.Options
	As   string // the verb as typed
	Out  *bufio.Writer
	JSON bool
	// Properties are the Hadoop properties of -D and -conf.
	Properties cli.Properties
	// Plain replaces unprintable characters even if standard output is not a terminal.
	Plain bool
	// stored, if not nil, says what the verb has stored so far, for the message after an interrupt.
	Stored func() string

	second      *Shell       // see Second
	umask       fs.FileMode  // of new inodes in the cluster
	namedUser   bool         // userVariable has set the user of Env
	processUser cli.Identity // the user without that variable, if namedUser

	local localView

	// mu guards failed, messages and standard output, which the goroutines of a copy share.
	mu       sync.Mutex
	Failed   bool
	messages io.Writer // standard error, or the progress bar's writer
}

// Fail prints err, if it is not nil, and marks the command as failed. The command continues.
func (sh *Shell) Fail(err error) {
	if err == nil {
		return
	}
	hint := sh.mountHint(err)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.Failed = true
	if errors.Is(err, context.Canceled) {
		return // the interrupt is reported once, by the exit status
	}
	sh.Out.Flush() // keeps output and errors in order; Run reports a failed flush
	text := cli.FirstLine(cli.Describe(err))
	var known *cli.OperandError
	var refused *cli.Refusal
	switch {
	case errors.As(err, &refused): // already a single line that names the path
		text = refused.Text
	case errors.As(err, &known):
		text = cli.FirstLine(known.Error())
	}
	cli.PrintWrapped(sh.messages, "%s: %s\n", sh.As, cli.Printable(text)+hint)
}

// Notify prints a message on standard error.
func (sh *Shell) Notify(format string, args ...any) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	cli.PrintWrapped(sh.messages, format+"\n", cli.Shown(args, cli.Printable)...)
}

// Run runs v with args and returns the exit status.
func Run(ctx context.Context, env *cli.Env, v *Verb, as string, args []string) int {
	opts, operands, err := v.Parse(args)
	if err != nil {
		return reportUsage(env, v, as, err)
	}
	if opts.On("help") {
		PrintVerbHelp(env, v)
		return cli.ExitDone
	}
	sh := &Shell{Env: env, Verb: v, Opts: opts, As: as, Out: bufio.NewWriterSize(env.Out, 64<<10), JSON: opts.On("json"), messages: env.Err}
	if v.Replaced != "" {
		sh.Notify("%s: DEPRECATED: Please use '%s' instead.", as, v.Replaced)
	}
	if v.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, v.Timeout)
		defer cancel()
	}
	var usage *cli.UsageError
	switch err = sh.prepare(ctx, operands); {
	case errors.As(err, &usage):
	case err == nil:
		err = v.Run(ctx, sh, operands)
	case v.OnUnreachable != nil:
		err = v.OnUnreachable(sh, err)
	}
	if flushErr := sh.Out.Flush(); err == nil && flushErr != nil {
		err = fmt.Errorf("writing to standard output: %w", flushErr)
	}
	for one := sh; one != nil; one = one.second {
		if one.FS == nil {
			continue
		}
		if err == nil {
			err = confirmWrites(ctx, one.FS.Client)
		}
		if closeErr := one.FS.Close(); err == nil && closeErr != nil {
			sh.Env.Debugf("closing the session: %v", closeErr)
		}
	}
	var exit *cli.ExitError
	switch {
	case cli.Interrupted(ctx):
		if sh.Stored != nil {
			begin := ""
			if env.ErrIsTerminal {
				begin = "\r" // overwrite the ^C
			}
			sh.Notify(begin+"%s: interrupted; %s", as, sh.Stored())
		}
		return cli.ExitInterrupted
	case errors.As(err, &exit):
		return exit.Code
	case errors.As(err, &usage):
		return reportUsage(env, v, as, err)
	case err != nil:
		sh.Fail(err)
	}
	if sh.Failed {
		return cli.ExitFailed
	}
	return cli.ExitDone
}

// prepare applies the generic options, and connects unless the verb does that.
func (sh *Shell) prepare(ctx context.Context, operands []string) error {
	if err := sh.configure(); err != nil || sh.Verb.Connects {
		return err
	}
	return sh.Connect(ctx, Link{}, operands...)
}

// Second returns a shell that can connect to another cluster, with that cluster's login. It is
// closed with sh, and must not print. A verb calls it at most once.
func (sh *Shell) Second() *Shell {
	sh.second = &Shell{
		Env: sh.Env, Verb: sh.Verb, Opts: sh.Opts, As: sh.As, Properties: sh.Properties,
		umask: sh.umask, namedUser: sh.namedUser, processUser: sh.processUser,
	}
	return sh.second
}

// Link has the options of Connect.
type Link struct {
	SameCluster    bool  // as in client.Config
	BytesPerSecond int64 // limits the traffic with the cluster; 0 means no limit
}

// Connect selects the cluster of the operands, and opens the verb's session.
func (sh *Shell) Connect(ctx context.Context, link Link, operands ...string) (err error) {
	admin := slices.Contains([]string{"admin", "quota", "policy", "mirror"}, sh.Verb.Parent)
	if admin && !sh.Verb.ForAnyUser {
		if err := sh.RequireSuperuser(); err != nil {
			return err
		}
	}
	sh.At, err = sh.Properties.FindCluster(sh.Env, sh.Opts, operands)
	if err = asMachineAdmin(ctx, sh.Env, &sh.At, err, admin || sh.Verb.PrefersAdmin && !sh.namedUser); err != nil {
		return err
	}
	if sh.At.LoginDir == "" {
		sh.Env.AnnounceCluster(ctx, sh.At)
	}
	if sh.Verb.NoSession {
		return nil
	}
	sh.At.SameCluster, sh.At.Limit = link.SameCluster, cli.NewLimiter(link.BytesPerSecond)
	if err := sh.dial(ctx); err != nil {
		return err
	}
	return sh.checkUser()
}

const ownerBits fs.FileMode = 0o700

// NewPerm returns the permission bits to request for a new inode. It applies the owner's part of
// the umask, and the client applies the rest. The split lets a copy keep write access to the
// directories that it creates.
func (sh *Shell) NewPerm(all fs.FileMode) fs.FileMode { return all &^ (sh.umask & ownerBits) }

// dial connects to the selected cluster.
func (sh *Shell) dial(ctx context.Context) error {
	sh.At.Umask = sh.umask &^ ownerBits
	cluster, err := sh.Env.Dial(ctx, sh.At)
	if err != nil {
		return sh.Env.Unreachable(sh.At, err)
	}
	if sh.namedUser {
		cluster = cluster.As(callerOf(sh.Env.IDs))
	}
	sh.FS = newClusterFS(sh.Env, cluster, sh.Properties)
	return nil
}

func reportUsage(env *cli.Env, v *Verb, as string, err error) int {
	fmt.Fprintf(env.Err, "-%s: %s\n%s\n", as, cli.Printable(err.Error()), v.UsageLine())
	return cli.ExitVerbUsage
}

// UsageLine returns the line that wrong usage prints.
func (v *Verb) UsageLine() string {
	call := "dfs [generic options] -" + v.Name
	if v.Parent != "" {
		call = "dfs " + v.Parent + " " + v.Name
	}
	return strings.TrimRight("Usage: "+call+" "+v.Usage, " ")
}

// PrintVerbHelp prints a verb's usage, description and options.
func PrintVerbHelp(env *cli.Env, v *Verb) {
	text := fmt.Sprintf("%s\n\n%s\n", v.UsageLine(), v.Description())
	if len(v.Aliases) > 0 {
		text += fmt.Sprintf("\nAliases: %s\n", strings.Join(v.Aliases, ", "))
	}
	text += "\nOptions:\n" + OptionsText(append(slices.Clone(v.Flags), GlobalFlags(v.PrintsJSON)...))
	env.PrintHelp(text)
}

// Description returns the verb's short and long help.
func (v *Verb) Description() string {
	return strings.TrimRight(strings.TrimRight(v.Short, ".")+".\n"+v.Long, "\n")
}

// OptionsText formats options as a table.
func OptionsText(defs []Flag) string {
	t := cli.Table{}
	for _, d := range defs {
		spelling := d.Name
		if !strings.HasPrefix(d.Name, "--") {
			spelling = "-" + d.Name
		}
		if d.Attached != "" {
			spelling += "[" + d.Attached + "]"
		}
		if long := "--" + d.longName(); long != "--" && long != spelling {
			spelling += ", " + long
		}
		if d.Value != "" {
			spelling += " " + d.Value
		}
		t.Add("  "+spelling, d.Help)
	}
	var b strings.Builder
	t.Print(&b)
	return b.String()
}

// NoLimit is an explicit max for verbs whose operand count the parser does not limit.
const NoLimit = math.MaxInt

// EachOperand expands every argument and calls do for each resulting path, in order. It passes a
// nonexistent path to missing, or reports it if missing is nil. It reports failures and continues
// with the next path.
func (sh *Shell) EachOperand(ctx context.Context, args []string, follow bool, missing, do func(Operand) error) error {
	return sh.EachItem(ctx, sh.ExpandAll(ctx, args, follow), missing, do)
}

// ExpandAll expands every argument. It reports and omits those that fail.
func (sh *Shell) ExpandAll(ctx context.Context, args []string, follow bool) []Operand {
	var all []Operand
	for _, arg := range args {
		items, err := sh.Expand(ctx, arg, follow)
		if err != nil {
			sh.Fail(err)
			continue
		}
		all = append(all, items...)
	}
	return all
}

// EachItem calls do for each item that exists and missing for the others; see EachOperand.
func (sh *Shell) EachItem(ctx context.Context, items []Operand, missing, do func(Operand) error) error {
	for _, item := range items {
		var err error
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case item.Exists():
			err = do(item)
		case missing != nil:
			err = missing(item)
		default:
			err = cli.Failure(item.Shown, fs.ErrNotExist)
		}
		if _, ok := errors.AsType[*cli.UsageError](err); ok {
			return err
		}
		sh.Fail(cli.WithPath(item.Shown, err))
	}
	return ctx.Err()
}

// VerbNamed finds a verb by name or alias.
func VerbNamed(verbs []*Verb, name string) *Verb {
	for _, v := range verbs {
		if v.Name == name || slices.Contains(v.Aliases, name) {
			return v
		}
	}
	return nil
}

// ExpandExisting expands every argument for a command that changes nothing unless all its arguments
// are valid. It reports each path that is missing or that check refuses, and then returns no
// operands. check may be nil.
func (sh *Shell) ExpandExisting(ctx context.Context, args []string, follow bool, check func(Operand) error) ([]Operand, error) {
	if check == nil {
		check = func(Operand) error { return nil }
	}
	all := sh.ExpandAll(ctx, args, follow)
	if err := sh.EachItem(ctx, all, nil, check); err != nil || sh.Failed {
		return nil, err
	}
	return all, nil
}

// confirmWrites fails a command that has waited through a power failure of the servers, if that has
// damaged files which it had already closed.
func confirmWrites(ctx context.Context, c *client.Client) error {
	err := c.ConfirmWrites(ctx)
	if errors.Is(err, client.ErrUnsyncedLost) {
		return fmt.Errorf("%w; write them again ('dfs admin losses' lists them)", err)
	}
	return err
}
