package main

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/mount"
	"dfs/cmd/dfs/internal/setup"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/master/settings"
)

// manPages returns the generators of the manual pages, by file name. They take all text about
// commands, options and keys from the help texts.
func manPages() map[string]func(p *roff, root *cobra.Command) {
	return map[string]func(*roff, *cobra.Command){"dfs.1": manOfCommands, "dfs.toml.5": manOfKeys, "mount.dfs.8": manOfMount}
}

// manCommand prints a manual page, much as the completion command prints its scripts.
func manCommand(env *cli.Env) *cobra.Command {
	pages := slices.Sorted(maps.Keys(manPages()))
	return &cobra.Command{
		Use: "man " + strings.Join(pages, "|"), Short: "Print a page of the manual", ValidArgs: pages,
		Args: cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		Long: "Print a page of the manual, as man(1) reads it: dfs man dfs.1 | man -l -",
		RunE: func(cmd *cobra.Command, args []string) error {
			var p roff
			section := filepath.Ext(args[0])
			date := ""
			if day, _, known := strings.Cut(thisBuild().Date, "T"); known {
				date = day
			}
			p.macro("TH", strings.ToUpper(strings.TrimSuffix(args[0], section)), section[1:], date, "dfs "+version, "dfs manual")
			p.macro("nh") // no hyphenation, so that users can copy commands
			p.macro("ad l")
			manPages()[args[0]](&p, cmd.Root())
			_, err := fmt.Fprint(env.Out, p.b.String())
			return err
		},
	}
}

// manOfCommands writes dfs(1), which covers every command.
func manOfCommands(p *roff, root *cobra.Command) {
	p.heading("SH", "NAME")
	p.fill("dfs - " + root.Short)
	p.heading("SH", "SYNOPSIS")
	p.macro("B", "dfs [generic options] command [options] [operands]")
	p.heading("SH", "DESCRIPTION")
	p.text(root.Long)
	p.heading("SH", "GENERIC OPTIONS")
	p.fill("The commands that have them in their usage line take these, also after their name:")
	p.text(shell.OptionsText(shell.GlobalFlags(false)))
	for _, g := range append(root.Groups(), &cobra.Group{Title: "Others:"}) {
		p.heading("SH", "COMMANDS: "+strings.ToUpper(strings.TrimSuffix(g.Title, ":")))
		for _, c := range root.Commands() {
			if c.GroupID == g.ID {
				manOfCommand(p, c)
			}
		}
	}
	p.heading("SH", "EXIT STATUS")
	for _, s := range []struct {
		code    int
		meaning string
	}{
		{cli.ExitDone, "done"},
		{cli.ExitFailed, "an operand failed"},
		{cli.ExitNativeUsage, "wrong usage of a command that HDFS does not have"},
		{cli.ExitInterrupted, "interrupted"},
		{cli.ExitVerbUsage, "wrong usage of a command that HDFS has"},
	} {
		p.term(fmt.Sprint(s.code), s.meaning)
	}
	p.fill("What is different for a command stands with it.")
	p.heading("SH", "SEE ALSO")
	p.fill("mount.dfs(8), dfs.toml(5)")
}

// manOfCommand writes the entries of a command and its subcommands.
func manOfCommand(p *roff, c *cobra.Command) {
	if c.Hidden {
		return
	}
	call := c.UseLine()
	v := verbOf(c)
	if v != nil {
		call = "dfs [generic options] " + strings.TrimPrefix(call, "dfs ")
	}
	p.heading("SS", strings.TrimPrefix(c.CommandPath(), "dfs "))
	p.macro("B", call)
	p.apart = true
	text := cmp.Or(c.Long, c.Short)
	switch {
	case v != nil:
		text = v.Description()
	case c.Parent().Name() == "completion":
		text = c.Short // cobra's long text is Markdown, and explains a setup that the packages already do
	}
	p.text(text)
	if len(c.Aliases) > 0 {
		p.apart = true
		p.fill("Also: " + strings.Join(c.Aliases, ", "))
	}
	if v != nil {
		p.text(shell.OptionsText(slices.Concat(v.Flags, shell.GlobalFlags(v.PrintsJSON)[len(shell.GlobalFlags(false)):])))
	} else {
		options, section := ownOptions(c)
		p.text(options.FlagUsages())
		if section != "" {
			p.apart = true
			p.fill(fmt.Sprintf("Each key of the %s in dfs.toml(5) is an option, too, with - for _.", section))
		}
	}
	for _, sub := range c.Commands() {
		manOfCommand(p, sub)
	}
}

// ownOptions returns a command's options without the daemon settings, and the name of the daemon
// whose settings it left out.
func ownOptions(c *cobra.Command) (own *pflag.FlagSet, section string) {
	settings := map[string]bool{}
	for _, l := range config.DaemonSettings() {
		if !slices.ContainsFunc(l.Settings(), func(s conf.Key) bool { return c.Flags().Lookup(s.Flag()) == nil }) {
			section = l.Section
			for _, s := range l.Settings() {
				settings[s.Flag()] = true
			}
		}
	}
	own = pflag.NewFlagSet(c.Name(), pflag.ContinueOnError)
	add := func(f *pflag.Flag) {
		if !settings[f.Name] && f.Name != "help" {
			own.AddFlag(f)
		}
	}
	c.NonInheritedFlags().VisitAll(add)
	c.InheritedFlags().VisitAll(add)
	return own, section
}

// manOfMount writes mount.dfs(8), the reference for /etc/fstab.
func manOfMount(p *roff, root *cobra.Command) {
	c := childNamed(root, "mount")
	p.heading("SH", "NAME")
	p.fill("mount.dfs - " + c.Short)
	p.heading("SH", "SYNOPSIS")
	p.macro("B", "mount -t dfs [-o OPTIONS] MASTERS[:/DIR] DIR")
	p.heading("SH", "DESCRIPTION")
	p.fill("This is 'dfs mount -d' for mount(8) and fstab(5). In their place for a device, dfs stands for the current cluster.")
	p.apart = true
	p.text(c.Long)
	p.fill("Accepted, and without a meaning here: " + strings.Join(mount.IgnoredMountOptions, ", ") + ", and what begins with x-.")
	p.heading("SH", "EXAMPLES")
	p.text("A line of /etc/fstab. _netdev has the mount wait for the network, nofail the machine boot without it, and bg the mount wait for the cluster:\n" +
		"  192.0.2.1:7400 /mnt/dfs dfs _netdev,nofail,bg 0 0")
	p.heading("SH", "SEE ALSO")
	p.fill("dfs(1), mount(8), fstab(5)")
}

// manOfKeys writes dfs.toml(5), which covers every configuration key of the daemons.
func manOfKeys(p *roff, _ *cobra.Command) {
	p.heading("SH", "NAME")
	p.fill("dfs.toml - configuration of dfs master, dfs chunkserver and dfs gateway")
	p.heading("SH", "DESCRIPTION")
	at := setup.InstallDirs{Config: config.DefaultConfigDir}
	p.fill(fmt.Sprintf("A daemon reads the TOML file that its option --config names: the systemd units name %s, %s and %s. "+
		"Each key can also be given as a variable of the environment, which counts more than the file, and as an option, with - for _, which counts most.",
		at.File("master"), at.File("chunkserver"), at.File("gateway")))
	p.apart = true
	p.fill("Keys stand here with their defaults. 'dfs config show --origin' prints those in force.")
	var shared []string
	for _, k := range conf.Keys(&settings.Values{}) {
		shared = append(shared, k.Name)
	}
	p.fill("These are settings of the whole cluster, which 'dfs admin settings' lists, and changes while it works: " + strings.Join(shared, ", ") +
		". A start of the master takes over what has changed in its configuration since the one before.")
	for _, l := range config.DaemonSettings() {
		p.heading("SH", "KEYS OF THE "+strings.ToUpper(l.Section))
		for _, s := range l.Settings() {
			meaning := s.Usage()
			if allowed := s.Tag.Get("range"); allowed != "" {
				meaning += "; " + allowed
			}
			p.term(s.Name+" = "+config.TOMLText(s), fmt.Sprintf("%s (%s)", meaning, l.Variable(s.Name)))
		}
	}
	p.heading("SH", "SEE ALSO")
	p.fill("dfs(1)")
}
