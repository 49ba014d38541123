// Package mirrorcmd implements `dfs mirror`, which keeps a copy of a directory of another cluster
// (docs/design/mirror.md). The copy's masters keep all state, and package reconcile copies.
//
// The package has no locks or goroutines. It is implementation of the dfs command, and has no
// stable API.
package mirrorcmd

import "dfs/cmd/dfs/internal/shell"

const addHelp = `Run it as an administrator of the cluster that gets the copy. First log in to the source's cluster with a token from 'dfs admin token client NAME --root --read-only --path DIR --mirror'.
The directory must be empty or missing. From then on, only 'dfs mirror run' can change it. Unless it has a schedule of snapshots, it keeps 24 hourly and 30 daily ones.
With --adopt, the directory's files are kept in a snapshot, and the next round replaces them. Use that to fail back, to continue a stopped mirror, or to change the source's address or --max-lag.

Example:
  dfs mirror add dfs://primary/projects /projects`

const runHelp = `A round takes a snapshot of the source, makes the copy equal to it, and takes a snapshot of the copy. Only changed blocks cross the link. The command first completes an interrupted round.
With a directory, it takes over from a run that is still at work. Without one, it runs all mirrors that are not running, in turn.
An entry that fails, such as a file that the source cannot read, keeps its last version. The round copies everything else, and the command names the entry and exits with 1.

Example:
  dfs mirror run --bwlimit 50M /projects`

// Verbs returns the verbs of `dfs mirror`.
func Verbs() []*shell.Verb {
	verbs := []*shell.Verb{
		{
			Name: "add", Usage: "[--adopt [--accept-loss]] [--accept-exposure] [--max-lag <age>] dfs://<masters>/<source> <dir>",
			Short: "Make a directory the copy of one in another cluster", Long: addHelp,
			Flags: []shell.Flag{
				{Name: "adopt", Help: "accept a directory that has files, and keep them in a snapshot"},
				{Name: "accept-loss", Help: "fail back even if that deletes files that the source's promotion has left out"},
				{Name: "accept-exposure", Help: "go on even if the directories above the copy let in users whom those above the source keep out"},
				{Name: "max-lag", Value: "age", Help: "lag from which the cluster's health warns, such as 30m or 2d; the default is 1h"},
			},
			Min: 2, Max: 2, Run: runAdd,
		},
		{
			Name: "run", Usage: "[--checksum] [--bwlimit <rate>] [--scheduled] [--strict] [<dir>]", Short: "Bring a copy up to date", Long: runHelp,
			Flags: []shell.Flag{
				{Name: "checksum", Help: "compare all files by SHA-256, and repair those that differ"},
				{Name: "bwlimit", Value: "rate", Help: "limit the traffic with the source to this many bytes per second, such as 20M"},
				{Name: "scheduled", Help: "skip the directory if another run is at work or it is no longer a copy, as a timer must"},
				{Name: "strict", Help: "also exit with 1 if the command skips a mirror, finds no copy or repairs a file"},
			},
			Max: 1, Run: runRounds,
		},
		{
			Name: "status", OnlyReads: true, Aliases: []string{"ls"}, Usage: "[--strict] [<dir>]", Short: "Show the state and the lag of mirrors",
			Long:  "The lag is the age of the last complete round, whose files are in the snapshot that the command names.",
			Flags: []shell.Flag{{Name: "strict", Help: "exit with 1 if there is no mirror, or if one is pending, stopped, failed, partial or lagging"}},
			Max:   1, Run: runStatus,
		},
		{
			Name: "demote", Usage: "<dir>", Short: "Make a source read-only, for a planned switch",
			Long: "Run it in the source's cluster. The copy's next round then has everything that was synced or closed. 'dfs mirror promote' undoes it.",
			Min:  1, Max: 1, Run: runDemote,
		},
		{
			Name: "promote", Usage: "[--partial] <dir>", Short: "Make a copy writable, as of its last complete round",
			Long:  "The command does not contact the source, so stop the source's clients yourself. It keeps the changes of an unfinished round in a snapshot, and then undoes them. Repeat it if it is interrupted.",
			Flags: []shell.Flag{{Name: "partial", Help: "take the newest round even if it has outdated entries, which may not match the other files"}},
			Min:   1, Max: 1, Run: runPromote,
		},
		{
			Name: "rm", Aliases: []string{"remove"}, Usage: "<dir>", Short: "End a mirror, and keep its files",
			Long: "The directory becomes an ordinary one as it is, even in the middle of a round. Its schedules and their snapshots stay. A later failback must compare all files.",
			Min:  1, Max: 1, Run: runRemove,
		},
	}
	for _, v := range verbs {
		v.Parent, v.PrintsJSON, v.Report, v.Connects = "mirror", true, true, true
	}
	return verbs
}
