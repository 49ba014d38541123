package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// verbsOfAdmin returns the verbs of `dfs admin`.
func verbsOfAdmin() []*Verb {
	return append(AdminVerbs(), VerbNamed(InspectVerbs(), "fsck"))
}

// verbOf returns the verb that a command runs, or nil if the command is not a verb.
func verbOf(c *cobra.Command) *Verb {
	switch c.Parent().CommandPath() {
	case "dfs":
		return VerbNamed(append(shellVerbs(), WebVerb()), c.Name())
	case "dfs key":
		return VerbNamed(KeyVerbs(), c.Name())
	case "dfs admin":
		return VerbNamed(verbsOfAdmin(), c.Name())
	}
	return nil
}

// daemonCommands returns the commands that set up and run servers.
func daemonCommands(env *Env) []*cobra.Command {
	return []*cobra.Command{
		MiniCommand(env), LocalCommand(env), DemoCommand(env), InitCommand(env), JoinCommand(env), RelocateCommand(env),
		LoginCommand(env), LogoutCommand(env), MasterCommand(env), ChunkserverCommand(env), GatewayCommand(env),
	}
}

// shellVerbs returns the file verbs, in the order of the help.
func shellVerbs() []*Verb {
	return slices.Concat(FileVerbs(), InspectVerbs())
}
