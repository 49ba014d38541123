// Package policycmd implements `dfs policy`, which sets and shows the storage policies of
// directories. The master decides who may do that.
//
// The package has no locks or goroutines. It is implementation of the dfs command, and has no
// stable API.
package policycmd

import "dfs/cmd/dfs/internal/shell"

const setHelp = `The policy applies to all files below the directory, unless a nearer directory has one. It replaces the directory's whole policy, so repeat the options that should stay.
New data goes to the chunkservers of --class. A file is idle once it is closed and has not changed for the time of --after. The leader then moves it to --idle-class and erasure-codes it with --code, in the background. Coded files stay writable, but changing one needs free space for its replicas. Files under 1 MiB are not coded.
Only administrators can set policies.

Examples:
  dfs policy set /archive --code 4+2
  dfs policy set /scratch --class ssd --replication 2
  dfs policy set /projects --class ssd --after 30d --idle-class hdd --code 4+2`

const statusHelp = `The command counts the files at and below the path, separately for each policy. Data is done, waiting (its file is not idle), queued, skipped (it stays as it is, which is normal), or blocked (an administrator must act). A file counts for each reason that one of its chunks has.
Counting a large tree takes minutes, so the command may show earlier counts, with their age. Only administrators can use it.
With --wait, it first waits until nothing is queued and no file becomes idle within a minute. It then exits with 1 if data is blocked, or if no policy applies.

Example:
  dfs policy status --wait /archive`

// Verbs returns the verbs of `dfs policy`.
func Verbs() []*shell.Verb {
	verbs := []*shell.Verb{
		{
			Name:  "set",
			Usage: "[--class <name>] [--replication <n>] [--after <age>] [--idle-class <name>] [--code <k+m> [--less-redundancy]] <dir>",
			Short: "Set where and how a directory's files are stored", Long: setHelp,
			Flags: []shell.Flag{
				{Name: "class", Value: "name", Help: "class of the chunkservers that get new data; the default is the class default"},
				{Name: "replication", Value: "n", Help: "replicas of the new files that ask for no other number; the default is 3"},
				{Name: "after", Value: "age", Help: "time without a change after which a file is idle, such as 0, 12h or 30d; the default is 1d"},
				{Name: "idle-class", Value: "name", Help: "class of the chunkservers that get idle files; the default is that of --class"},
				{Name: "code", Value: "k+m", Help: "store idle files as k data and m parity fragments, such as 4+2"},
				{Name: "less-redundancy", Help: "accept a code that survives the loss of fewer chunkservers or racks than the replicas do"},
			},
			Min: 1, Max: 1, Run: runSet,
		},
		{
			Name: "get", OnlyReads: true, Usage: "<path>", Short: "Show the policy that applies to a file or directory",
			Min: 1, Max: 1, ForAnyUser: true, Run: runGet,
		},
		{
			Name: "unset", Usage: "<dir>", Short: "Remove a directory's policy",
			Long: "The files then follow the policy of a directory above. Without one, their data stays in its class and keeps its code. To get replicas back, set a policy without --code instead.",
			Min:  1, Max: 1, Run: runUnset,
		},
		{
			Name: "status", OnlyReads: true, Usage: "[--wait] [<path>]", Short: "Show how far files follow their policies, and why some do not", Long: statusHelp,
			Flags: []shell.Flag{{Name: "wait", Help: "wait until the leader has done what it can"}},
			Max:   1, Run: runStatus,
		},
		{Name: "ls", Aliases: []string{"list"}, Short: "List all policies", Run: runList},
	}
	for _, v := range verbs {
		v.Parent, v.PrintsJSON, v.Report, v.PrefersAdmin = "policy", true, true, true
	}
	return verbs
}
