package transfer

import "dfs/cmd/dfs/internal/shell"

// Verbs returns put, moveFromLocal, get and cp.
func Verbs() []*shell.Verb {
	force := shell.Flag{Name: "f", Long: "force", Help: "replace existing files, and symbolic links where directories are to go"}
	keep := shell.Flag{Name: "p", Long: "preserve", Help: "keep times, owner, group and permissions"}
	recursive := shell.Flag{Name: "r", Long: "recursive", Help: "accepted: directories are always copied with what is below them"}
	recursiveToo := shell.Flag{Name: "R", Help: "accepted, like -r"}
	threads := shell.Flag{Name: "t", Long: "threads", Value: "n", Help: "files to work on at a time (default 16)"}
	keepLinks := shell.Flag{Name: "P", Long: "no-dereference", Help: "store symbolic links as links, not what they lead to"}
	uploads := threads
	uploads.Help = "files to work on at a time (default 16); four times as many of up to 4 KiB, which are one request each"
	return []*shell.Verb{
		{
			Name: "put", Aliases: []string{"copyFromLocal"}, Usage: "[-f] [-p] [-P] [-r] [-t <thread count>] <localsrc> ... <dst>",
			Short: "Copy local files and directories into the cluster; - is standard input",
			Long: "Symbolic links are followed. Of a file that grows meanwhile, what was there at first is stored.\n" +
				"A file appears under its name when it is complete, or not at all; an interrupted put leaves nothing behind. One that is killed may leave <name>._COPYING_…, which can be removed.",
			Flags: []shell.Flag{force, keep, keepLinks, recursive, recursiveToo, uploads}, Min: 1, Run: runPut,
		},
		{
			Name: "moveFromLocal", Usage: "[-f] [-p] [-P] [-t <thread count>] <localsrc> ... <dst>",
			Short: "Like put; the local files are removed when all are stored",
			Long:  "Only what was stored is removed: what was changed since stays, and of a symbolic link the link goes and not what it leads to.",
			Flags: []shell.Flag{force, keep, keepLinks, uploads}, Min: 1, Run: runMoveFromLocal,
		},
		{
			Name: "get", Aliases: []string{"copyToLocal"}, Usage: "[-f] [-p] [-r] [-ignoreCrc] [-t <thread count>] <src> ... <localdst>",
			Short: "Copy files and directories to this machine; - is standard output",
			Long:  "A file appears under its name when it is complete, or not at all. Everything is on stable storage when the command ends.",
			Flags: []shell.Flag{force, keep, recursive, recursiveToo, {Name: "ignoreCrc", Help: "accepted: checksums are always verified"}, threads},
			Min:   1, Run: runGet,
		},
		{
			Name: "cp", Usage: "[-f] [-p | -p[topax]] [-r] [-t <thread count>] <src> ... <dst>", Short: "Copy files and directories within the cluster",
			Flags: []shell.Flag{
				force, {Name: "p", Attached: "topax", Help: "keep (t)imes, (o)wnership, (p)ermissions; alone: all three"}, recursive, recursiveToo, threads,
			}, Min: 2, Run: runCp,
		},
	}
}
