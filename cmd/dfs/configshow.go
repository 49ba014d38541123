package main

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
)

// configCommand prints the effective configuration of the daemons.
func configCommand(env *environ) *cobra.Command {
	c := &cobra.Command{Use: "config", Short: "Show the configuration of daemons", GroupID: "run"}
	onlySubcommands(env, c)
	show := &cobra.Command{Use: "show", Short: "Print every key with its value", Args: cobra.ArbitraryArgs}
	origin := show.PersistentFlags().Bool("origin", false, "print where each value came from")
	asJSON := show.PersistentFlags().Bool("json", false, "print JSON, one object per line")
	file := show.Flags().String("config", "", "TOML file of a daemon, which is shown with it [that in "+defaultConfigDir+", if there is one]")
	show.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return unknownCommand(env, cmd, args[0])
		}
		daemons := cmd.Commands()
		if cmd.Flags().Changed("config") {
			if *file == "" {
				return usagef("config show: --config is empty: want a TOML file")
			}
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
				fmt.Fprintf(env.out, "# dfs %s\n", sub.Name())
			}
			if err := sub.RunE(sub, nil); err != nil {
				return err
			}
		}
		return nil
	}
	for _, l := range daemonSettings() {
		sub := &cobra.Command{Use: l.section, Short: "Print the configuration of dfs " + l.section, Args: cobra.NoArgs}
		l.addFlags(sub.Flags())
		sub.RunE = func(cmd *cobra.Command, _ []string) error {
			if err := l.load(cmd.Flags(), l.installedLookup(env, cmd.Flags())); err != nil {
				return err
			}
			t := table{}
			for _, s := range l.settings() {
				value, text := s.Value.Interface(), tomlText(s)
				if d, ok := value.(time.Duration); ok {
					value = d.String()
				}
				if given, ok := l.sizes[s.Name]; ok {
					value, text = given, strconv.Quote(given)
					if _, err := strconv.ParseUint(given, 10, 64); err == nil {
						text = given
					}
				}
				if *asJSON {
					encodeJSON(env.out, map[string]any{"daemon": l.section, "key": s.Name, "value": value, "origin": l.origin[s.Name]}, "")
					continue
				}
				row := []string{s.Name + " = " + text}
				if *origin {
					row = append(row, "# "+l.origin[s.Name])
				}
				t.add(row...)
			}
			t.print(env.out)
			return nil
		}
		show.AddCommand(sub)
	}
	c.AddCommand(show)
	return c
}

// daemonsOf returns the daemons for which file is a valid configuration.
func daemonsOf(file string) (names []string, err error) {
	for _, l := range daemonSettings() {
		wrong := l.loadFile(file)
		if wrong == nil {
			names = append(names, l.section)
		} else if err == nil || strings.Contains(filepath.Base(file), l.section) {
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
func (l *layeredConfig) installedLookup(env *environ, flags *pflag.FlagSet) func(string) (string, bool) {
	variable := l.variable("config")
	if _, given := env.lookup(variable); given || flags.Changed("config") {
		return env.lookup
	}
	file := filepath.Join(env.daemonDir, l.section+".toml")
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return env.lookup
	}
	if err != nil {
		fmt.Fprintf(env.err, "dfs: this is without %s, which cannot be read: %v\n", file, cause(err))
		return env.lookup
	}
	_ = f.Close() // opened only to test that it is readable
	return func(name string) (string, bool) {
		if name == variable {
			return file, true
		}
		return env.lookup(name)
	}
}
