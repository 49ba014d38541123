package transfer

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// Verbs returns put, moveFromLocal, moveToLocal, get and cp.
func Verbs() []*shell.Verb {
	force := shell.Flag{Name: "f", Long: "force", Help: "overwrite existing files, and replace symbolic links that are in the way of directories"}
	keep := shell.Flag{Name: "p", Long: "preserve", Help: "preserve times, owner, group and permissions"}
	recursive := shell.Flag{Name: "r", Long: "recursive", Help: "ignored: directories are always copied recursively"}
	recursiveToo := shell.Flag{Name: "R", Help: "ignored, like -r"}
	threads := shell.Flag{Name: "t", Long: "threads", Value: "n", Help: "files to copy in parallel (default 16)"}
	keepLinks := shell.Flag{Name: "P", Long: "no-dereference", Help: "copy symbolic links as links instead of following them"}
	lazy := shell.Flag{Name: "l", Help: "ignored: a file always gets its full replication"}
	direct := shell.Flag{Name: "d", Help: "ignored: a file always appears only when it is complete"}
	queue := shell.Flag{Name: "q", Value: "n", Help: "ignored: there is no queue of files to size"}
	uploads := UploadThreadsFlag()
	return []*shell.Verb{
		{
			Name: "put", Aliases: []string{"copyFromLocal"}, Usage: "[-f] [-p] [-P] [-r] [-t <thread count>] <localsrc> ... <dst>",
			Short: "Copy local files and directories into the cluster",
			Long: "Use - as the source to read standard input. Symbolic links are followed unless you pass -P, but below a source only your own and root's. A copy is never more readable than its source. If a file grows during the copy, only its initial length is copied.\n" +
				"A file appears under its name only when it is complete. An interrupted put removes its partial files. A killed put may leave files named <name>._COPYING_…, which you can delete.\n\n" +
				"Examples:\n  dfs put photos /backup\n  tar -c src | dfs put - /backup/src.tar",
			Flags: []shell.Flag{force, keep, keepLinks, recursive, recursiveToo, uploads, lazy, direct, queue}, Min: 1, Run: runPut,
		},
		{
			Name: "moveFromLocal", Usage: "[-f] [-p] [-P] [-t <thread count>] <localsrc> ... <dst>",
			Short: "Move local files and directories into the cluster",
			Long:  "The command works like put, and removes the local files after all of them are stored. It keeps any file that has changed since it was copied. For a symbolic link, it removes the link and not its target.",
			Flags: []shell.Flag{force, keep, keepLinks, uploads, lazy, direct}, Min: 1, Run: runMoveFromLocal,
		},
		{
			Name: "moveToLocal", Usage: "<src> <localdst>", Short: "Fail as HDFS does, which has not implemented it; use get and rm", NoSession: true,
			Run: func(context.Context, *shell.Shell, []string) error {
				return &cli.Refusal{Text: "Option '-moveToLocal' is not implemented yet."}
			},
		},
		{
			Name: "get", OnlyReads: true, Aliases: []string{"copyToLocal"}, Usage: "[-f] [-p] [-r] [-ignoreCrc] [-t <thread count>] <src> ... <localdst>",
			Short: "Copy files and directories from the cluster to this machine",
			Long:  "Use - as the destination to write to standard output. A file appears under its name only when it is complete. All files are on stable storage when the command exits.",
			Flags: []shell.Flag{force, keep, recursive, recursiveToo, {Name: "ignoreCrc", Help: "ignored: checksums are always verified"}, threads, queue},
			Min:   1, Run: runGet,
		},
		{
			Name: "cp", Usage: "[-f] [-p | -p[topax]] [-r] [-t <thread count>] <src> ... <dst>", Short: "Copy files and directories within the cluster",
			Flags: []shell.Flag{
				force,
				{Name: "p", Attached: "topax", Help: "preserve times (t), ownership (o), permissions (p), ACLs (a) and extended attributes (x); -p alone means -ptop"},
				recursive, recursiveToo, threads, direct, queue,
			}, Min: 2, Run: runCp,
		},
	}
}

// UploadThreadsFlag returns the option -t of the verbs that upload.
func UploadThreadsFlag() shell.Flag {
	return shell.Flag{
		Name: "t", Long: "threads", Value: "n",
		Help: "number of files to copy in parallel; four times as many for files of up to 4 KiB (default 16)",
	}
}
