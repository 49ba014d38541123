package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dfs/cmd/dfs/internal/admin"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/manual"
	"dfs/cmd/dfs/internal/mirrorcmd"
	"dfs/cmd/dfs/internal/mount"
	"dfs/cmd/dfs/internal/policycmd"
	"dfs/cmd/dfs/internal/setup"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/snapcmd"
	"dfs/internal/accounts"
	"dfs/internal/dfs"
	"dfs/internal/join"
)

// These are set by the linker (make build) and read-only otherwise.
var (
	version = dfs.Release
	commit  = "unknown"
	date    = "unknown" // of the commit
)

// processEnviron returns the Env of this process.
func processEnviron() *cli.Env {
	env := &cli.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, ErrIsTerminal: cli.IsTerminal(os.Stderr), OutIsTerminal: cli.IsTerminal(os.Stdout), Columns: cli.HelpWidth,
		Lookup: os.LookupEnv, Now: time.Now, Zone: time.Local, Names: accounts.System(), Dial: cli.Dial, Version: version, Memory: daemon.Memory,
	}
	env.IDs = cli.Identity{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	if groups, err := os.Getgroups(); err == nil {
		for _, g := range groups {
			env.IDs.Groups = append(env.IDs.Groups, uint32(g))
		}
	}
	env.User = os.Getenv("USER")
	if env.User == "" {
		env.User = env.Names.User(env.IDs.UID)
	}
	mask := syscall.Umask(0)
	syscall.Umask(mask)
	env.Umask = os.FileMode(mask) & 0o777
	env.ConfigDir, env.RunDir, env.DaemonDir = join.ConfigDir(), join.RunDir(), cmp.Or(os.Getenv("DFS_CONFIG_DIR"), config.DefaultConfigDir)
	return env
}

// run executes one command line and returns the exit status.
func run(ctx context.Context, env *cli.Env, args []string) int {
	args, err := normalize(args)
	if err != nil {
		fmt.Fprintf(env.Err, "dfs: %v\n", err)
		return cli.ExitVerbUsage
	}
	root := newRoot(env)
	root.SetArgs(args)
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	err = root.ExecuteContext(ctx)
	var exit *cli.ExitError
	var usage *cli.UsageError
	switch {
	case err == nil:
		return cli.ExitDone
	case errors.As(err, &exit):
		return exit.Code
	case errors.As(err, &usage):
		cli.PrintWrapped(env.Err, "dfs: %s\n", cli.PrintableLines(cli.Sentence(err)))
		return cli.ExitNativeUsage
	case cli.Interrupted(ctx):
		return cli.ExitInterrupted
	}
	cli.PrintWrapped(env.Err, "dfs: %s\n", cli.PrintableLines(cli.Sentence(err)))
	return cli.ExitFailed
}

// normalize rewrites every accepted spelling into the order that cobra expects: `dfs [generic
// options] [dfs|fs] [generic options] [-]verb …` becomes the verb, the generic options and the
// rest. It also maps dfsadmin to admin.
func normalize(args []string) ([]string, error) {
	generic, rest, err := cutGeneric(nil, args)
	if err == nil && len(rest) > 0 && (rest[0] == "dfs" || rest[0] == "fs") {
		generic, rest, err = cutGeneric(generic, rest[1:])
	}
	if err != nil {
		return nil, err
	}
	if len(rest) == 0 {
		return generic, nil
	}
	name := rest[0]
	if name == "dfsadmin" {
		name = "admin"
	}
	if isHadoopGroup(name) {
		if generic, rest, err = cutGeneric(generic, rest[1:]); err != nil {
			return nil, err
		}
		rest = append([]string{name}, rest...)
		if len(rest) > 1 {
			verb := rest[1]
			if !strings.HasPrefix(verb, "--") && verb != "-h" {
				verb = strings.TrimPrefix(verb, "-")
			}
			rest = append([]string{name, verb}, rest[2:]...)
			return append(rest[:2:2], append(generic, rest[2:]...)...), nil
		}
		return []string{name}, nil
	}
	if slices.Contains([]string{"key", "keys", "policy", "quota", "snapshot", "snapshots"}, name) && len(rest) > 1 {
		return slices.Concat(rest[:2], generic, rest[2:]), nil
	}
	if name == "--version" {
		name = "version"
	}
	if word, dashed := strings.CutPrefix(name, "-"); dashed && (shell.VerbNamed(shellVerbs(), word) != nil || word == "help" || word == "usage") {
		name = word
	} else if dashed && name != "-h" && !strings.HasPrefix(word, "-") {
		return []string{"--", name}, nil // not a verb; keep cobra from parsing it as one-letter options
	}
	return append([]string{name}, append(generic, rest[1:]...)...), nil
}

// isHadoopGroup reports whether the verbs of a command group may have HDFS's leading dash.
func isHadoopGroup(name string) bool {
	return name == "admin" || name == "ec" || name == "storagepolicies"
}

// cutGeneric moves the generic options at the start of args to the end of generic. It drops the
// options for MapReduce jobs, which HDFS's shell accepts and does not use.
func cutGeneric(generic, args []string) (all, rest []string, err error) {
	for len(args) > 0 {
		forJobs := slices.Contains([]string{"-jt", "-files", "-libjars", "-archives"}, args[0])
		def, _, hasValue, ok := shell.FindFlag(shell.GlobalFlags(true), args[0])
		if !forJobs && (!ok || def.Value == "" && def.Name != "--json") {
			break
		}
		n := 1
		if forJobs || def.Value != "" && !hasValue {
			n = 2
		}
		if n > len(args) {
			return nil, nil, fmt.Errorf("option %s needs a value", args[0])
		}
		if !forJobs {
			generic = append(generic, args[:n]...)
		}
		args = args[n:]
	}
	return generic, args, nil
}

// newRoot builds the command tree.
func newRoot(env *cli.Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "dfs",
		Short: "Use, administer and run the dfs distributed file system",
		Long: `dfs is a distributed file system. This one program contains the file commands, the mount, the administration commands and the servers.

To try it, start a cluster in one terminal, and use it from another:

  dfs mini
  echo hello | dfs put -f - /hello
  dfs cat /hello

File commands also accept the HDFS syntax: 'dfs -ls', 'dfs fs -ls' and 'dfs dfs -ls' all mean 'dfs ls'.`,
		SilenceErrors: true, SilenceUsage: true,
	}
	cli.OnlySubcommands(env, root)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if code := cli.UsageStatus(cmd); code == cli.ExitVerbUsage {
			fmt.Fprintf(env.Err, "%s: %v\n", cmd.CommandPath(), err)
			return &cli.ExitError{Code: code}
		}
		return &cli.UsageError{Text: fmt.Sprintf("%s: %v (see dfs %s --help)", cmd.Name(), err, strings.TrimPrefix(cmd.CommandPath(), "dfs "))}
	})
	root.AddGroup(
		&cobra.Group{ID: "files", Title: "Files and mounts:"},
		&cobra.Group{ID: "web", Title: "Gateway access:"},
		&cobra.Group{ID: "admin", Title: "Administration:"},
		&cobra.Group{ID: "run", Title: "Servers and clusters:"},
		&cobra.Group{ID: "hdfs", Title: "HDFS's spellings of 'dfs snapshot' and 'dfs policy':"},
	)
	for _, v := range shellVerbs() {
		group := "files"
		if strings.Contains(strings.ToLower(v.Name), "snapshot") {
			group = "hdfs"
		}
		root.AddCommand(verbCommand(env, v, group))
	}
	adminGroup := verbGroup(env, &cobra.Command{Use: "admin", Aliases: []string{"dfsadmin"}, Short: "Monitor and administer the cluster", GroupID: "admin"}, verbsOfAdmin())
	adminGroup.AddCommand(setup.RestoreCommand(env), setup.SalvageCommand(env))
	key := verbGroup(env, &cobra.Command{Use: "key", Aliases: []string{"keys"}, Short: "Create, list and remove the keys that authenticate programs at a gateway", GroupID: "web"}, admin.KeyVerbs())
	quota := verbGroup(env, &cobra.Command{Use: "quota", Short: "Set, clear and list the quotas of directories", GroupID: "admin"}, admin.QuotaVerbs())
	snapshot := verbGroup(env, &cobra.Command{Use: "snapshot", Aliases: []string{"snapshots"}, Short: "Take, list, compare, restore and schedule snapshots", GroupID: "files"}, snapcmd.Verbs())
	policy := verbGroup(env, &cobra.Command{Use: "policy", Short: "Choose the disks and the erasure code for a directory's files", GroupID: "admin"}, policycmd.Verbs())
	mirror := verbGroup(env, &cobra.Command{Use: "mirror", Short: "Keep a copy of a directory in a second cluster, and switch to it", GroupID: "admin"}, mirrorcmd.Verbs())
	root.AddCommand(mirror, policy, quota, snapshot, key, verbCommand(env, admin.WebVerb(), "web"))
	root.AddCommand(
		verbGroup(env, &cobra.Command{Use: "ec", Short: "Set and print the erasure code of a directory", GroupID: "hdfs"}, admin.ECVerbs()),
		verbGroup(env, &cobra.Command{Use: "storagepolicies", Short: "Set and print the class of a directory", GroupID: "hdfs"}, admin.StoragePolicyVerbs()),
	)
	root.AddCommand(adminGroup, usageCommand(env), versionCommand(env))
	root.AddCommand(manual.Command(env, manual.Program{Version: version, Day: buildDay(), VerbOf: verbOf}))
	for _, c := range daemonCommands(env) {
		c.GroupID = "run"
		root.AddCommand(c)
	}
	for _, c := range []*cobra.Command{mount.Command(env), mount.UmountCommand(env), mount.FlushCommand(env)} {
		c.GroupID = "files"
		root.AddCommand(c)
	}
	root.AddCommand(daemon.ConfigCommand(env))
	cli.UsePlainSwitches(root)
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		var text strings.Builder
		c.SetOut(&text)
		help(c, args)
		c.SetOut(nil)
		env.PrintHelp(text.String())
	})
	root.SetHelpCommand(helpCommand(env))
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	if c := childNamed(root, "completion"); c != nil {
		cli.OnlySubcommands(env, c)
	}
	checkArgs(root)
	return root
}

// checkArgs makes c and its subcommands return a usage error for a wrong number of operands, and
// for an option with an empty value, which an empty shell variable produces.
func checkArgs(c *cobra.Command) {
	if check := c.Args; check != nil {
		c.Args = func(cmd *cobra.Command, args []string) error {
			if err := emptyOption(cmd); err != nil || check(cmd, args) == nil {
				return err
			}
			name := strings.TrimPrefix(cmd.CommandPath(), "dfs ")
			if len(args) == 0 || check(cmd, append(slices.Clone(args), "one more")) == nil {
				return cli.Usagef("%s: missing argument (usage: %s)", name, cmd.UseLine())
			}
			return cli.Usagef("%s: invalid arguments %q (usage: %s)", name, args, cmd.UseLine())
		}
	}
	for _, sub := range c.Commands() {
		checkArgs(sub)
	}
}

// emptyOption returns an error if a string option has an empty value. It skips a daemon's settings,
// which Layered.check validates for all sources.
func emptyOption(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if !config.IsLayered(f) && f.Value.Type() == "string" && f.Value.String() == "" {
			err = cli.Usagef("%s: --%s is empty: specify a value, or omit the option", strings.TrimPrefix(cmd.CommandPath(), "dfs "), f.Name)
		}
	})
	return err
}

// childNamed finds a subcommand of parent by name or alias, with or without HDFS's leading dash.
func childNamed(parent *cobra.Command, name string) *cobra.Command {
	for _, c := range parent.Commands() {
		if word := strings.TrimLeft(name, "-"); c.Name() == word || c.HasAlias(word) {
			return c
		}
	}
	return nil
}

// helpCommand prints the help of commands. Each operand names a subcommand of the previous operand,
// or else another top-level command.
func helpCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "help [command ...]", Short: "Print the help of a command", DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			wanted := []*cobra.Command{root}
			for _, name := range args {
				last := wanted[len(wanted)-1]
				if below := childNamed(last, name); below != nil {
					wanted[len(wanted)-1] = below
				} else if another := childNamed(root, name); another != nil {
					wanted = append(wanted, another)
				} else {
					return cli.UnknownCommand(env, last, name)
				}
			}
			for i, c := range wanted {
				if i > 0 {
					fmt.Fprintln(env.Out)
				}
				if err := c.Help(); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// verbGroup makes c a command group that consists of some verbs.
func verbGroup(env *cli.Env, c *cobra.Command, verbs []*shell.Verb) *cobra.Command {
	cli.OnlySubcommands(env, c)
	for _, v := range verbs {
		c.AddCommand(verbCommand(env, v, ""))
	}
	return c
}

// verbCommand wraps a verb for cobra; the verb parses its own options.
func verbCommand(env *cli.Env, v *shell.Verb, group string) *cobra.Command {
	c := &cobra.Command{
		Use: v.Name + " " + v.Usage, Aliases: v.Aliases, Short: v.Short, GroupID: group,
		Hidden: v.Replaced != "", DisableFlagParsing: true, DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			as := v.Name
			if called := cmd.CalledAs(); called != "" {
				as = called
			}
			if v.Parent != "" && v.Parent != "admin" { // "new" and "list" alone say little
				as = v.Parent + " " + as
			}
			if code := shell.Run(cmd.Context(), env, v, as, args); code != cli.ExitDone {
				return &cli.ExitError{Code: code}
			}
			return nil
		},
	}
	c.SetHelpFunc(func(*cobra.Command, []string) { shell.PrintVerbHelp(env, v) })
	c.ValidArgsFunction = func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		return v.Completion(cmd.Context(), env, args, word)
	}
	return c
}

// usageCommand prints usage lines, as `hdfs dfs -usage` does.
func usageCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "usage [cmd ...]", Short: "Print the usage lines of file commands", DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				for _, v := range shellVerbs() {
					if v.Replaced == "" {
						fmt.Fprintf(env.Out, "\t[-%s]\n", strings.TrimSpace(v.Name+" "+v.Usage))
					}
				}
				return nil
			}
			for _, name := range args {
				v := shell.VerbNamed(shellVerbs(), strings.TrimLeft(name, "-"))
				if v == nil {
					fmt.Fprintf(env.Err, "%s: Unknown command\n", name)
					return &cli.ExitError{Code: cli.ExitVerbUsage}
				}
				fmt.Fprintln(env.Out, v.UsageLine())
			}
			return nil
		},
	}
}

// build describes the binary.
type build struct {
	Version string `json:"version"`
	Release string `json:"release"`
	Commit  string `json:"commit"`
	Date    string `json:"date"`
	Go      string `json:"go"`
}

func thisBuild() build {
	b := build{Version: version, Release: dfs.Release, Commit: commit, Date: date}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	b.Go = info.GoVersion
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Date = s.Value
		}
	}
	return b
}

func versionCommand(env *cli.Env) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			printVersion(env.Out, asJSON)
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

func printVersion(w io.Writer, asJSON bool) {
	b := thisBuild()
	if asJSON {
		cli.EncodeJSON(w, b, "")
		return
	}
	fmt.Fprintf(w, "dfs %s (release %s, commit %s, %s, %s)\n", b.Version, b.Release, b.Commit, b.Date, b.Go)
}

// buildDay returns the day of the binary's commit, or "" if it is unknown.
func buildDay() string {
	if day, _, known := strings.Cut(thisBuild().Date, "T"); known {
		return day
	}
	return ""
}
