package main

import (
	"slices"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/admin"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/csi"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/demo"
	"dfs/cmd/dfs/internal/expire"
	"dfs/cmd/dfs/internal/fscmd"
	"dfs/cmd/dfs/internal/kube"
	"dfs/cmd/dfs/internal/local"
	"dfs/cmd/dfs/internal/mirrorcmd"
	"dfs/cmd/dfs/internal/policycmd"
	"dfs/cmd/dfs/internal/setup"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/snapcmd"
)

// verbsOfAdmin returns the verbs of `dfs admin`.
func verbsOfAdmin() []*shell.Verb {
	return slices.Concat(admin.Verbs(), admin.HadoopQuotaVerbs(), snapcmd.AdminVerbs(), []*shell.Verb{admin.FsckVerb()})
}

// verbOf returns the verb that a command runs, or nil if the command is not a verb.
func verbOf(c *cobra.Command) *shell.Verb {
	switch c.Parent().CommandPath() {
	case "dfs":
		return shell.VerbNamed(append(shellVerbs(), admin.WebVerb()), c.Name())
	case "dfs key":
		return shell.VerbNamed(admin.KeyVerbs(), c.Name())
	case "dfs quota":
		return shell.VerbNamed(admin.QuotaVerbs(), c.Name())
	case "dfs policy":
		return shell.VerbNamed(policycmd.Verbs(), c.Name())
	case "dfs mirror":
		return shell.VerbNamed(mirrorcmd.Verbs(), c.Name())
	case "dfs ec":
		return shell.VerbNamed(admin.ECVerbs(), c.Name())
	case "dfs storagepolicies":
		return shell.VerbNamed(admin.StoragePolicyVerbs(), c.Name())
	case "dfs snapshot":
		return shell.VerbNamed(snapcmd.Verbs(), c.Name())
	case "dfs admin":
		return shell.VerbNamed(verbsOfAdmin(), c.Name())
	}
	return nil
}

// daemonCommands returns the commands that set up and run servers.
func daemonCommands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{
		local.MiniCommand(env), local.Command(env), demo.Command(env), setup.InitCommand(env), setup.JoinCommand(env), setup.RelocateCommand(env),
		setup.LoginCommand(env), cli.LogoutCommand(env), daemon.MasterCommand(env), daemon.ChunkserverCommand(env), daemon.GatewayCommand(env),
		csiCommand(env),
	}
}

// csiCommand returns `dfs csi`: the driver, with the logins and commands that the Helm chart needs.
func csiCommand(env *cli.Env) *cobra.Command {
	c := csi.Command(env, kube.NewCredentials(env))
	c.AddCommand(kube.MountCommand(env), kube.SpareCommand(env), kube.ReadyCommand())
	return c
}

// shellVerbs returns the file verbs, in the order of the help.
func shellVerbs() []*shell.Verb {
	return slices.Concat(fscmd.Verbs(), []*shell.Verb{snapcmd.UndeleteVerb(), expire.Verb()}, snapcmd.HadoopVerbs(), admin.InspectVerbs())
}
