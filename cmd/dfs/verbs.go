package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// verbsOfAdmin returns the verbs of `dfs admin`.
func verbsOfAdmin() []*verb {
	return append(adminVerbs(), verbNamed(inspectVerbs(), "fsck"))
}

// verbOf returns the verb that a command runs, or nil if the command is not a verb.
func verbOf(c *cobra.Command) *verb {
	switch c.Parent().CommandPath() {
	case "dfs":
		return verbNamed(append(shellVerbs(), webVerb()), c.Name())
	case "dfs key":
		return verbNamed(keyVerbs(), c.Name())
	case "dfs admin":
		return verbNamed(verbsOfAdmin(), c.Name())
	}
	return nil
}

// daemonCommands returns the commands that set up and run servers.
func daemonCommands(env *environ) []*cobra.Command {
	return []*cobra.Command{
		miniCommand(env), localCommand(env), demoCommand(env), initCommand(env), joinCommand(env), relocateCommand(env),
		loginCommand(env), logoutCommand(env), masterCommand(env), chunkserverCommand(env), gatewayCommand(env),
	}
}

// shellVerbs returns the file verbs, in the order of the help.
func shellVerbs() []*verb {
	return slices.Concat(fileVerbs(), inspectVerbs())
}
