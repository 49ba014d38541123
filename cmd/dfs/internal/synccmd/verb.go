package synccmd

import (
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

const syncHelp = `Write a local path as file://<path>, and one in another cluster as dfs://<masters>/<path>; any other path is in the current cluster. <dst> becomes a copy of <src>, with or without a trailing slash, as in rsync -rlpt <src>/ <dst>.
A file is copied if its size or modification time differs. Modification times, permissions and symbolic links are kept. A file appears under its name only when it is complete, and a run that follows an interrupted one skips the finished files.
The exit status is 0 only if the copy is complete and on stable storage. Without --delete, it deletes only the partial files of a killed run.
With --since or --incremental, <src> is a snapshot, and <dst> a copy of an earlier one. The command then reads only what has changed, repeats renames, and deletes what was deleted. If <dst> is not a complete copy of that earlier snapshot, it compares all files by checksum.

Examples:
  dfs sync file:///home/ann/photos /backup/photos
  dfs sync --plan --delete --exclude '*.tmp' /projects/site file://site
  dfs sync --since monday /projects/.snapshot/tuesday file:///mnt/offsite/projects
  dfs sync -p --bwlimit 20M dfs://primary/projects dfs://standby/projects`

// Verb returns `dfs sync`.
func Verb() *shell.Verb {
	return &shell.Verb{
		Name: "sync", Usage: "[--plan] [--delete] [--max-delete <n>] [--trash] [--remove-first] [--checksum] [--since <snapshot> | --incremental] [--exclude <pattern>] ... [--exclude-from <file>] ... [--bwlimit <rate>] [-f] [-p] [-v] <src> <dst>",
		Short: "Copy only what differs between two trees", Long: syncHelp,
		Flags: []shell.Flag{
			{Name: "plan", Help: "print the actions and their bytes, and change nothing"},
			{Name: "n", Long: "dry-run", Help: "the same as --plan"},
			{Name: "delete", Help: "delete what the source does not have, except excluded files"},
			MaxDeleteFlag(),
			{Name: "trash", Help: "move deleted files of the cluster into your trash"},
			{Name: "remove-first", Help: "if a quota has room for only one version of a file, remove the old one before the copy; an interruption then leaves neither"},
			{Name: "f", Long: "force", Help: "accept a source that is empty, is the list of snapshots or is older than the copy, and also delete in a trash, and directories with a quota or a storage policy"},
			{Name: "c", Long: "checksum", Help: "compare files of equal size by SHA-256 instead of by modification time"},
			{Name: "since", Value: "snapshot", Help: "apply only the changes since this snapshot, of which <dst> is a copy"},
			{Name: "incremental", Help: "like --since, with the snapshot that the last run has copied to <dst>"},
			{Name: "exclude", Value: "pattern", Repeats: true, Help: "neither copy nor delete what matches, such as '*.o', 'cache/' or '/build'; may be repeated"},
			{Name: "exclude-from", Value: "file", Repeats: true, Help: "read patterns from a local file with one on each line, or from standard input for -"},
			{Name: "modify-window", Value: "seconds", Help: "treat modification times as equal if they differ by at most this much; use 2 for FAT"},
			{Name: "bwlimit", Value: "rate", Help: "limit the traffic with each cluster to this many bytes per second, such as 20M"},
			{Name: "p", Long: "preserve", Help: "also keep owners, groups, setuid and setgid bits, ACLs and extended attributes"},
			{Name: "v", Long: "verbose", Help: "print each action"},
			transfer.UploadThreadsFlag(),
		},
		Min: 2, Max: 2, PrintsJSON: true, Report: true, Connects: true, Run: runSync,
	}
}
