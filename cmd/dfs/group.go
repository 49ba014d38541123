package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// onlySubcommands makes c a pure command group. Without a subcommand it prints its help.
func onlySubcommands(env *environ, c *cobra.Command) {
	c.Args = cobra.ArbitraryArgs
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || args[0] == "help" {
			return cmd.Help()
		}
		return unknownCommand(env, cmd, args[0])
	}
}

// unknownCommand reports an unknown subcommand in HDFS's words, and suggests similar names.
func unknownCommand(env *environ, parent *cobra.Command, name string) error {
	fmt.Fprintf(env.err, "%s: Unknown command\n", name)
	var known []string
	for _, c := range parent.Commands() {
		if !c.Hidden {
			known = append(known, c.Name())
		}
	}
	if near := nearest(strings.TrimLeft(name, "-"), known); len(near) > 0 {
		fmt.Fprintf(env.err, "Did you mean %s?\n", strings.Join(near, ", "))
	}
	fmt.Fprintf(env.err, "'%s --help' lists the commands.\n", parent.CommandPath())
	return &exitError{usageStatus(parent)}
}

// usageStatus returns the exit status for wrong usage of a command group. The root and `dfs admin`
// have counterparts in HDFS, so they use its status.
func usageStatus(c *cobra.Command) int {
	if !c.HasParent() || c.Name() == "admin" {
		return exitVerbUsage
	}
	return exitNativeUsage
}
