package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// OnlySubcommands makes c a pure command group. Without a subcommand it prints its help.
func OnlySubcommands(env *Env, c *cobra.Command) {
	c.Args = cobra.ArbitraryArgs
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || args[0] == "help" {
			return cmd.Help()
		}
		return UnknownCommand(env, cmd, args[0])
	}
}

// UnknownCommand reports an unknown subcommand in HDFS's words, and suggests similar names.
func UnknownCommand(env *Env, parent *cobra.Command, name string) error {
	fmt.Fprintf(env.Err, "%s: Unknown command\n", name)
	var known []string
	for _, c := range parent.Commands() {
		if !c.Hidden {
			known = append(known, c.Name())
		}
	}
	if near := Nearest(strings.TrimLeft(name, "-"), known); len(near) > 0 {
		fmt.Fprintf(env.Err, "Did you mean %s?\n", strings.Join(near, ", "))
	}
	fmt.Fprintf(env.Err, "Run '%s --help' for a list of commands.\n", parent.CommandPath())
	return &ExitError{UsageStatus(parent)}
}

// UsageStatus returns the exit status for wrong usage of a command group. The root and `dfs admin`
// have counterparts in HDFS, so they use its status.
func UsageStatus(c *cobra.Command) int {
	if !c.HasParent() || c.Name() == "admin" {
		return ExitVerbUsage
	}
	return ExitNativeUsage
}
