package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
)

// ConfigCommand prints the effective configuration of the daemons.
func ConfigCommand(env *cli.Env) *cobra.Command {
	c := &cobra.Command{Use: "config", Short: "Show the configuration of the servers", GroupID: "run"}
	cli.OnlySubcommands(env, c)
	show := &cobra.Command{Use: "show", Short: "Print every configuration key with its effective value", Args: cobra.ArbitraryArgs}
	origin := show.PersistentFlags().Bool("origin", false, "also print where each value comes from")
	asJSON := show.PersistentFlags().Bool("json", false, "print JSON, one object per line")
	file := show.Flags().String("config", "", "TOML file to read; only the servers that it is valid for are shown [default: each server's file in "+config.DefaultConfigDir+", if it exists]")
	show.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return cli.UnknownCommand(env, cmd, args[0])
		}
		daemons := cmd.Commands()
		if cmd.Flags().Changed("config") {
			of, err := daemonsOf(*file)
			if err != nil {
				return err
			}
			daemons = slices.DeleteFunc(slices.Clone(daemons), func(c *cobra.Command) bool { return !slices.Contains(of, c.Name()) })
			for _, sub := range daemons {
				if err := sub.Flags().Set("config", *file); err != nil {
					return err
				}
			}
		}
		for _, sub := range daemons {
			if !*asJSON {
				fmt.Fprintf(env.Out, "# dfs %s\n", sub.Name())
			}
			if err := sub.RunE(sub, nil); err != nil {
				return err
			}
		}
		return nil
	}
	for _, l := range config.DaemonSettings() {
		sub := &cobra.Command{Use: l.Section, Short: "Print the configuration of dfs " + l.Section, Args: cobra.NoArgs}
		l.AddFlags(sub.Flags())
		sub.RunE = func(cmd *cobra.Command, _ []string) error {
			if err := l.Load(cmd.Flags(), installedLookup(l, env, cmd.Flags())); err != nil {
				return err
			}
			t := cli.Table{}
			for _, s := range l.Settings() {
				value, text := s.Value.Interface(), config.TOMLText(s)
				if d, ok := value.(time.Duration); ok {
					value = d.String()
				}
				if given, ok := l.Sizes[s.Name]; ok {
					value, text = given, strconv.Quote(given)
					if _, err := strconv.ParseUint(given, 10, 64); err == nil {
						text = given
					}
				}
				if *asJSON {
					cli.EncodeJSON(env.Out, map[string]any{"daemon": l.Section, "key": s.Name, "value": value, "origin": l.Origin[s.Name]}, "")
					continue
				}
				row := []string{s.Name + " = " + text}
				if *origin {
					row = append(row, "# "+l.Origin[s.Name])
				}
				t.Add(row...)
			}
			t.Print(env.Out)
			return nil
		}
		show.AddCommand(sub)
	}
	c.AddCommand(show)
	return c
}

// daemonsOf returns the daemons for which file is a valid configuration.
func daemonsOf(file string) (names []string, err error) {
	for _, l := range config.DaemonSettings() {
		wrong := l.LoadFile(file)
		if wrong == nil {
			names = append(names, l.Section)
		} else if err == nil || strings.Contains(filepath.Base(file), l.Section) {
			err = wrong
		}
	}
	if len(names) > 0 {
		err = nil
	}
	return names, err
}

// installedLookup returns an environment lookup whose config variable defaults to the file that the
// daemon's systemd unit uses. The default applies if that file exists and the user has named no
// other.
func installedLookup(l *config.Layered, env *cli.Env, flags *pflag.FlagSet) func(string) (string, bool) {
	variable := l.Variable("config")
	if _, given := env.Lookup(variable); given || flags.Changed("config") {
		return env.Lookup
	}
	file := filepath.Join(env.DaemonDir, l.Section+".toml")
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return env.Lookup
	}
	if err != nil {
		fmt.Fprintf(env.Err, "dfs: ignoring %s, which cannot be read: %v\n", file, cli.Cause(err))
		return env.Lookup
	}
	_ = f.Close() // opened only to test that it is readable
	return func(name string) (string, bool) {
		if name == variable {
			return file, true
		}
		return env.Lookup(name)
	}
}
