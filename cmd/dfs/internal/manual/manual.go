// Package manual generates the reference pages from the help texts, for man(1) and as Markdown.
// The Markdown depends on nothing but the commands, so that it can be committed and compared.
//
// The package has no locks or goroutines. It is implementation of the dfs command, and has no
// stable API.
package manual

import (
	"cmp"
	"fmt"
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
	"dfs/internal/wording"
	"dfs/master/settings"
)

// Page is a generated reference page. It takes all text about commands, options and keys from
// the help texts.
type Page struct {
	Name  string // of the man page's file
	File  string // of the Markdown page, in docs/reference
	title string // of the Markdown page
	build func(d *document, root *cobra.Command)
}

// Pages returns all reference pages.
func Pages() []Page {
	return []Page{
		{"dfs.1", "commands.md", "Command reference", manOfCommands},
		{"dfs.toml.5", "configuration.md", "Configuration reference", manOfKeys},
		{"mount.dfs.8", "mount-options.md", "Mount options", manOfMount},
	}
}

// topic splits the page's name: dfs.toml.5 gives dfs.toml and 5.
func (p Page) topic() (topic, section string) {
	ext := filepath.Ext(p.Name)
	return strings.TrimSuffix(p.Name, ext), ext[1:]
}

// reference returns the form in which texts refer to the page, such as dfs.toml(5).
func (p Page) reference() string {
	topic, section := p.topic()
	return topic + "(" + section + ")"
}

// Program is what the pages say about the binary, beyond its tree of commands.
type Program struct {
	Version string
	Day     string                           // of its commit; may be empty
	VerbOf  func(*cobra.Command) *shell.Verb // returns nil for a command that is not a verb
}

// Command prints a reference page, much as the completion command prints its scripts.
func Command(env *cli.Env, program Program) *cobra.Command {
	var names []string
	for _, p := range Pages() {
		names = append(names, p.Name)
	}
	var asMarkdown bool
	c := &cobra.Command{
		Use: "man [--markdown] " + strings.Join(names, "|"), Short: "Print a reference page for man(1), or as Markdown", ValidArgs: names,
		Args: cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs), DisableFlagsInUseLine: true,
		Long: `Print a reference page in the format that man(1) reads. The page dfs.1 describes the commands, dfs.toml.5 the configuration keys, and mount.dfs.8 the mount options.

Example:
  dfs man dfs.1 | man -l -`,
		RunE: func(cmd *cobra.Command, args []string) error {
			d := &document{page: Pages()[slices.Index(names, args[0])], verbOf: program.VerbOf}
			d.page.build(d, cmd.Root())
			var text string
			if asMarkdown {
				text = d.markdown()
			} else {
				text = d.roff(program.Version, program.Day)
			}
			_, err := fmt.Fprint(env.Out, text)
			return err
		},
	}
	c.Flags().BoolVar(&asMarkdown, "markdown", false, "print the page as Markdown")
	return c
}

// manOfCommands builds dfs(1), which covers every command.
func manOfCommands(d *document, root *cobra.Command) {
	d.summary = root.Short
	d.section("Synopsis")
	d.add(synopsis("dfs [generic options] command [options] [arguments]"))
	d.section("Description")
	d.text(root.Long)
	d.section("Generic options")
	d.text("A command whose usage line shows [generic options] accepts these options, before or after its name.")
	d.options(shell.OptionsText(shell.GlobalFlags(false)))
	d.text("A command uses the first cluster that it finds in this order: the address in a path such as dfs://host:port/dir, -fs, --masters, " +
		"DFS_MASTERS, the cluster that you last started or logged in to, and the cluster that this machine has mounted, if there is only one.")
	for _, g := range slices.Concat(root.Groups(), []*cobra.Group{{Title: "Other commands:"}}) {
		d.section(strings.TrimSuffix(g.Title, ":"))
		for _, c := range root.Commands() {
			if c.GroupID == g.ID {
				manOfCommand(d, c)
			}
		}
	}
	d.section("Environment")
	d.add(table{kind: "Variable", rows: []row{
		{term: "DFS_MASTERS", meaning: "default for --masters"},
		{term: "DFS_LOG_LEVEL", meaning: "default for the generic option --log-level"},
		{term: "DFS_CONFIG_DIR", meaning: "directory in which commands look for the servers' configuration files, instead of " + config.DefaultConfigDir},
		{term: "XDG_CONFIG_HOME", meaning: "directory below which dfs stores your logins and the current cluster, instead of ~/.config"},
	}})
	d.text("The variables that configure the servers are listed in dfs.toml(5).")
	d.section("Exit status")
	d.text("These statuses apply unless the description of a command says otherwise.")
	d.add(table{kind: "Status", rows: []row{
		{term: fmt.Sprint(cli.ExitDone), meaning: "success"},
		{term: fmt.Sprint(cli.ExitFailed), meaning: "the command failed, for at least one of its arguments"},
		{term: fmt.Sprint(cli.ExitNativeUsage), meaning: "invalid usage of a command that takes no generic options, such as 'dfs mount'"},
		{term: fmt.Sprint(cli.ExitInterrupted), meaning: "the command was interrupted by a signal"},
		{term: fmt.Sprint(cli.ExitVerbUsage), meaning: "an unknown command of 'dfs' or 'dfs admin', or invalid usage of a command that takes the generic options"},
	}})
	d.section("See also")
	d.text("dfs.toml(5), mount.dfs(8)")
}

// manOfCommand adds the entries of a command and its subcommands.
func manOfCommand(d *document, c *cobra.Command) {
	if c.Hidden {
		return
	}
	call, text := c.UseLine(), cmp.Or(c.Long, c.Short+".")
	v := d.verbOf(c)
	switch {
	case v != nil:
		call, text = "dfs [generic options] "+strings.TrimPrefix(call, "dfs "), v.Description()
	case c.CommandPath() == "dfs mount":
		text = mount.Description + "\n\nThe options of -o are listed in mount.dfs(8)."
	case c.Parent().Name() == "completion":
		text = c.Short + "." // cobra's long text explains a setup that the packages already do
	}
	if c.HasSubCommands() {
		call = c.CommandPath() + " [command]"
	}
	d.add(heading{title: c.CommandPath(), sub: true, summary: c.Short}, synopsis(strings.TrimSpace(call)))
	d.text(text)
	if c.Example != "" {
		d.text("Examples:\n" + c.Example)
	}
	if len(c.Aliases) > 0 {
		d.text("Aliases: " + strings.Join(c.Aliases, ", "))
	}
	if v != nil {
		d.options(shell.OptionsText(slices.Concat(v.Flags, shell.GlobalFlags(v.PrintsJSON)[len(shell.GlobalFlags(false)):])))
	} else {
		options, section := ownOptions(c)
		d.options(cli.FlagUsages(options))
		if section != "" {
			d.text(fmt.Sprintf("Every %s key in dfs.toml(5) is also an option of this command.", section))
		}
	}
	for _, sub := range c.Commands() {
		manOfCommand(d, sub)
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

// manOfMount builds mount.dfs(8), the reference for -o and /etc/fstab.
func manOfMount(d *document, root *cobra.Command) {
	c := root.Commands()[slices.IndexFunc(root.Commands(), func(c *cobra.Command) bool { return c.Name() == "mount" })]
	d.summary = c.Short
	d.section("Synopsis")
	d.add(synopsis(c.UseLine()), synopsis("mount -t dfs [-o OPTIONS] MASTERS[:/DIR] DIR"))
	d.section("Description")
	d.text(mount.Description)
	d.section("Options")
	d.text("Pass these options with -o or in /etc/fstab, separated by commas.")
	options := table{kind: "Option"}
	for _, o := range mount.MountOptionHelp {
		options.rows = append(options.rows, row{term: o.Name, meaning: o.Usage})
	}
	d.add(options)
	d.text("dfs accepts and ignores all options that begin with x-, and these: " + strings.Join(mount.IgnoredMountOptions, ", ") + ".")
	d.section("Mounting from fstab")
	d.text(`mount(8) runs the helper mount.dfs, which works like 'dfs mount -d'. This line in /etc/fstab mounts a cluster at boot:
  192.0.2.1:7400 /mnt/dfs dfs _netdev,bg 0 0

With _netdev the system mounts after the network is up, and unmounts before it goes down. With bg the mount succeeds ` +
		`even if the cluster is not reachable yet, so the machine always boots. Leave out nofail, with which systemd lets services start before the mount. To mount the current cluster, write "dfs" instead of the addresses of the masters.`)
	d.section("See also")
	d.text("dfs(1), mount(8), fstab(5)")
}

// manOfKeys builds dfs.toml(5), which covers the cluster settings and every key of the daemons.
func manOfKeys(d *document, _ *cobra.Command) {
	d.summary = "Configure the master, the chunkserver, the gateway and the cluster"
	d.section("Description")
	at := setup.InstallDirs{Config: config.DefaultConfigDir}
	d.text(fmt.Sprintf(`Each server reads the TOML file that its --config option names. The systemd units use %s, %s and %s. Keys are written at the top level, without a table header:
  dirs = ["/var/lib/dfs/disk1", "/var/lib/dfs/disk2"]
  rack = "r1"
  scrub_rate = "64MiB"

Every key is also a flag and an environment variable. A flag overrides the variable, and the variable overrides the file. 'dfs config show --origin' prints the effective values and where each one comes from.
Write durations as 500ms, 30s, 1m30s, 12h or 7d, and sizes as 64MiB, 64m or a number of bytes. Every size unit is a power of 1024, with or without the i. In a flag or a variable, separate the items of a list with commas.`,
		at.File("master"), at.File("chunkserver"), at.File("gateway")))
	clusterWide := func(k conf.Key) bool {
		return slices.ContainsFunc(conf.Keys(&settings.Values{}), func(s conf.Key) bool { return s.Name == k.Name })
	}
	var cluster []row
	for _, l := range config.DaemonSettings() {
		var own []row
		for _, k := range l.Settings() {
			r := row{
				term: k.Name, spellings: []string{"--" + k.Flag(), l.Variable(k.Name)},
				values: []string{config.TOMLText(k), k.Tag.Get("range")}, meaning: k.Usage(),
			}
			if clusterWide(k) {
				cluster = append(cluster, r)
			} else {
				own = append(own, r)
			}
		}
		d.section(wording.Capital(l.Section) + " keys")
		d.add(keyTable(own))
	}
	d.section("Cluster settings")
	d.text(`These settings apply to the whole cluster and are stored in the replicated metadata. 'dfs admin settings' lists them, and changes them without a restart:
  dfs admin settings set dead_after=10m

They are also keys of the master. When a master starts, it applies only the values that have changed in its configuration since the previous start, so a restart does not undo a change made with 'dfs admin settings'.`)
	d.add(keyTable(cluster))
	d.section("See also")
	d.text("dfs(1)")
}

func keyTable(rows []row) table {
	return table{kind: "Key, flag and variable", columns: []string{"Default", "Range"}, rows: rows}
}
