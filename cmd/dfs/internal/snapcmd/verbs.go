package snapcmd

import (
	"context"

	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/synccmd"
)

const createHelp = `The snapshot is a read-only image of the whole tree, and appears as <dir>/.snapshot/<name>. It is a state that a power failure could have left, and contains everything that was synced or closed before the command began. Taking it copies no data. The default name is the time in UTC.
Administrators may take snapshots anywhere, and a directory's owner may after 'dfs snapshot allow'.

Example:
  dfs snapshot create /projects before-upgrade`

const listHelp = `The list includes the snapshots of the directories above, because they contain this one. RETAINS is an upper bound on the data that a snapshot keeps and the live tree no longer has. Data that several snapshots of one directory keep counts only for the newest of them. RETAINS can be too low if a file was open and growing when the snapshot was taken, or was written afterwards and then deleted, replaced or truncated; --measure counts that data too.
With --measure, the chunkservers count the bytes that the directory's own snapshots really hold. FREES is what deleting that snapshot alone would free, and a last line says what all of them hold together. On a disk with room, the space returns only once an eighth of a replica's log is released. A figure that could not be measured is an upper bound, and is marked "at most". No figure includes replication. Only the directory's owner and administrators may measure.
Without a path, the command lists the directories that have snapshots or schedules. Users other than administrators see only their own.`

const scheduleHelp = `The leader takes a snapshot at each interval, unless nothing has changed, and then deletes the schedule's oldest ones beyond the number to keep. A directory can have one schedule for each interval. Only administrators can change schedules, or delete their snapshots.
With --history, the schedule is one of history, and exists beside an ordinary one with the same interval. 'dfs snapshot history --help' explains the difference.
Without options, the command prints the directory's schedules.

Examples:
  dfs snapshot schedule /home --every 1h --keep 24
  dfs snapshot schedule /home --every 1d --keep 30
  dfs snapshot schedule /home --every 1h --remove`

const historyHelp = `History lets 'dfs undelete' bring back files that were removed or overwritten during the last day. It consists of scheduled snapshots that stay out of the way: they end after their time, give way once the chunkservers are 80% full, and pause writers for at most a second. Only a file's owner and root can read it there.
Without arguments, the command prints the state of history. The others are for administrators:
  on [<dir>]  gives a directory, by default /, 6 snapshots at intervals of ten minutes and 24 at intervals of an hour
  off [<dir>] removes the schedules of history of a directory, by default of all, and deletes their snapshots
  clear       deletes all history now, as after a secret has leaked into a file; the schedules go on

Examples:
  dfs snapshot history on
  dfs snapshot schedule /home --history --every 1d --keep 7`

const diffHelp = `Each line has a letter and a path: + for created, - for deleted, M for modified and R for renamed. A directory that was created, deleted or renamed stands for everything in it. Without <to>, or with a dot in the place of a name, the command compares with the live tree.

Example:
  dfs snapshot diff /projects monday tuesday`

const restoreHelp = `Without <dst>, the file or tree returns to where it was. It keeps its owners, permissions, times, ACLs, extended attributes and hard links. A deleted file gets its chunks back without copying, if you are its owner or root.
A directory that exists is filled with what it lacks, and nothing is removed from it. Run the command again to complete an interrupted restore.

Examples:
  dfs snapshot restore /projects/.snapshot/monday/site /projects/site.monday
  dfs snapshot restore -f '/projects/.snapshot/monday/*.db'`

const rollbackHelp = `The command deletes what the snapshot lacks, and then restores every file that differs, as 'dfs snapshot restore -f' does. It compares contents, and not times. It works below a quota, and deletes nothing in a user's trash.
The newer files are lost unless another snapshot has them. Run the command again to complete an interrupted rollback.

Example:
  dfs snapshot rollback --plan /projects monday`

const undeleteHelp = `The command restores each path from the newest snapshot that has it, as 'dfs snapshot restore' does. Without a snapshot, a deleted file cannot be recovered.
That snapshot may be from the middle of a removal, or from after a file was overwritten. The command then names an earlier version on standard error, with the command that restores it. --list shows all versions that differ.
A path on a mount of the cluster works too, unless it also names something in the cluster.
Write the time of --at in your time zone as 2026-03-31, '2026-03-31 14:30' or 14:30, in RFC 3339, or as an age such as 2h or 3d.

Examples:
  dfs undelete /projects/site
  dfs undelete --list /projects/orders.db
  dfs undelete -f --at '2026-03-31 09:00' /projects/orders.db`

// Verbs returns the verbs of `dfs snapshot`.
func Verbs() []*shell.Verb {
	return below("snapshot", []*shell.Verb{
		{
			Name: "create", Usage: "<dir> [<name>]", Short: "Take a snapshot of a directory", Long: createHelp,
			Min: 1, Max: 2, PrintsJSON: true, Run: runCreate,
		},
		{
			Name: "ls", OnlyReads: true, Aliases: []string{"list"}, Usage: "[--history] [--measure] [<dir> ...]", Short: "List snapshots and the data that they retain", Long: listHelp,
			Flags: []shell.Flag{
				{Name: "history", Help: "also list history"},
				{Name: "measure", Help: "ask the chunkservers what each snapshot really holds; this reads their logs"},
			},
			Max: shell.NoLimit, PrintsJSON: true, Report: true, Run: runList,
		},
		{
			Name: "rm", Aliases: []string{"delete"}, Usage: "[--plan] <dir> <name> ... | <dir>/.snapshot/<name> ...", Short: "Delete snapshots",
			Long:  "A snapshot disappears immediately, and its space returns in the background. Only administrators can delete the snapshots of administrators and schedules.",
			Flags: []shell.Flag{{Name: "plan", Help: "estimate how much deleting each snapshot alone would free at most, and change nothing; the estimate can be too low for files that have grown, and 'dfs snapshot ls --measure' has the real figures"}},
			Min:   1, PrintsJSON: true, Run: runRemove,
		},
		{
			Name: "rename", Usage: "<dir> <old> <new>", Short: "Rename a snapshot",
			Long: "A snapshot that a schedule has taken leaves the schedule, and stays until you delete it.", Min: 3, Max: 3, Run: runRename,
		},
		{
			Name: "diff", OnlyReads: true, Usage: "<dir> <from> [<to>]", Short: "List what differs between two snapshots", Long: diffHelp,
			Min: 2, Max: 3, PrintsJSON: true, Report: true, Run: runDiff,
		},
		{
			Name: "restore", Usage: "[-f] <dir>/.snapshot/<name>/<path> [<dst>]", Short: "Restore a file or tree from a snapshot", Long: restoreHelp,
			Flags: []shell.Flag{replaceFlag()}, Min: 1, Max: 2, PrintsJSON: true, Run: runRestore,
		},
		{
			Name: "rollback", Usage: "[--plan] [--max-delete <n>] <dir> <name>", Short: "Return a directory to its state in a snapshot", Long: rollbackHelp,
			Flags: []shell.Flag{{Name: "plan", Help: "print the files that would be deleted or restored, and change nothing"}, synccmd.MaxDeleteFlag()},
			Min:   2, Max: 2, PrintsJSON: true, Report: true, Run: runRollback,
		},
		{
			Name: "schedule", Usage: "<dir> [--history] [--every <interval> --keep <n> | --every <interval> --remove]",
			Short: "Make the leader take snapshots regularly", Long: scheduleHelp,
			Flags: []shell.Flag{
				{Name: "every", Value: "interval", Help: "time between snapshots, such as 15m, 1h, 1d or 1w"},
				{Name: "keep", Value: "n", Help: "number of this schedule's snapshots to keep"},
				{Name: "remove", Help: "remove the schedule with that interval; its snapshots stay, unless they are history"},
				{Name: "history", Help: "change or print the schedules of history"},
			},
			Min: 1, Max: 1, PrintsJSON: true, Report: true, Run: runSchedule,
		},
		{
			Name: "history", Usage: "[on [<dir>] | off [<dir>] | clear]", Short: "Keep removed and overwritten files for a day", Long: historyHelp,
			Max: 2, PrintsJSON: true, Report: true, Run: runHistory,
		},
		{
			Name: "allow", Usage: "<dir>", Short: "Let a directory's owner take snapshots of it",
			Long: "Snapshots retain data in addition to a quota. The owner cannot take a new one while the owner's snapshots retain more than a limit on space at or above the directory.",
			Min:  1, Max: 1, Run: runAllow(true),
		},
		{
			Name: "disallow", Usage: "<dir>", Short: "Withdraw the permission of a directory's owner to take snapshots",
			Long: "The directory keeps its snapshots and schedules.", Min: 1, Max: 1, Run: runAllow(false),
		},
	})
}

// UndeleteVerb returns `dfs undelete`.
func UndeleteVerb() *shell.Verb {
	return &shell.Verb{
		Name: "undelete", Usage: "[-f | --list] [--at <time>] <path> ...", Short: "Get deleted files and directories back from snapshots", Long: undeleteHelp,
		Flags: []shell.Flag{
			replaceFlag(),
			{Name: "at", Value: "time", Help: "ignore the snapshots that were taken after this time"},
			{Name: "list", Help: "list the distinct versions of each path, newest first, and restore nothing"},
		},
		Min: 1, PrintsJSON: true, PrefersAdmin: true, Run: runUndelete,
	}
}

// HadoopVerbs returns the snapshot commands of `hdfs dfs` and `hdfs`.
func HadoopVerbs() []*shell.Verb {
	return below("", []*shell.Verb{
		{Name: "createSnapshot", Usage: "<snapshotDir> [<snapshotName>]", Short: like("create"), Min: 1, Max: 2, Run: runCreate},
		{Name: "deleteSnapshot", Usage: "<snapshotDir> <snapshotName>", Short: like("rm"), Min: 2, Max: 2, Run: runDeleteSnapshot},
		{Name: "renameSnapshot", Usage: "<snapshotDir> <oldName> <newName>", Short: like("rename"), Min: 3, Max: 3, Run: runRename},
		{Name: "snapshotDiff", OnlyReads: true, Usage: "<snapshotDir> <from> <to>", Short: like("diff"), Min: 3, Max: 3, Run: runSnapshotDiff},
		{Name: "lsSnapshot", OnlyReads: true, Usage: "<snapshotDir>", Short: "List the snapshots of a directory, in HDFS's format", Min: 1, Max: 1, Run: runLsSnapshot},
		{Name: "lsSnapshottableDir", Short: "List the directories with snapshots, in HDFS's format", Max: shell.NoLimit, Run: runLsSnapshottableDir},
	})
}

// AdminVerbs returns the snapshot commands of HDFS's dfsadmin.
func AdminVerbs() []*shell.Verb {
	return below("admin", []*shell.Verb{
		{Name: "allowSnapshot", Usage: "<snapshotDir>", Short: like("allow"), Min: 1, Max: 1, Run: runAllow(true)},
		{Name: "disallowSnapshot", Usage: "<snapshotDir>", Short: like("disallow"), Min: 1, Max: 1, Run: runAllow(false)},
	})
}

// below sets what all verbs of this package have in common.
func below(parent string, verbs []*shell.Verb) []*shell.Verb {
	for _, v := range verbs {
		v.Parent, v.PrefersAdmin = parent, true
	}
	return verbs
}

func like(verb string) string { return "Do what 'dfs snapshot " + verb + "' does, in HDFS's syntax" }

func replaceFlag() shell.Flag {
	return shell.Flag{Name: "f", Long: "force", Help: "replace existing files that differ from the snapshot"}
}

// runner is the type of shell.Verb.Run.
type runner = func(ctx context.Context, sh *shell.Shell, args []string) error
