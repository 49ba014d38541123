package main

func copyVerbs() []*verb {
	force := flagDef{name: "f", long: "force", help: "replace existing files, and symbolic links where directories are to go"}
	keep := flagDef{name: "p", long: "preserve", help: "keep times, owner, group and permissions"}
	recursive := flagDef{name: "r", long: "recursive", help: "accepted: directories are always copied with what is below them"}
	recursiveToo := flagDef{name: "R", help: "accepted, like -r"}
	threads := flagDef{name: "t", long: "threads", value: "n", help: "files to work on at a time (default 16)"}
	keepLinks := flagDef{name: "P", long: "no-dereference", help: "store symbolic links as links, not what they lead to"}
	uploads := threads
	uploads.help = "files to work on at a time (default 16); four times as many of up to 4 KiB, which are one request each"
	return []*verb{
		{
			name: "put", aliases: []string{"copyFromLocal"}, usage: "[-f] [-p] [-P] [-r] [-t <thread count>] <localsrc> ... <dst>",
			short: "Copy local files and directories into the cluster; - is standard input",
			long: "Symbolic links are followed. Of a file that grows meanwhile, what was there at first is stored.\n" +
				"A file appears under its name when it is complete, or not at all; an interrupted put leaves nothing behind. One that is killed may leave <name>._COPYING_…, which can be removed.",
			flags: []flagDef{force, keep, keepLinks, recursive, recursiveToo, uploads}, min: 1, run: runPut,
		},
		{
			name: "moveFromLocal", usage: "[-f] [-p] [-P] [-t <thread count>] <localsrc> ... <dst>",
			short: "Like put; the local files are removed when all are stored",
			long:  "Only what was stored is removed: what was changed since stays, and of a symbolic link the link goes and not what it leads to.",
			flags: []flagDef{force, keep, keepLinks, uploads}, min: 1, run: runMoveFromLocal,
		},
		{
			name: "get", aliases: []string{"copyToLocal"}, usage: "[-f] [-p] [-r] [-ignoreCrc] [-t <thread count>] <src> ... <localdst>",
			short: "Copy files and directories to this machine; - is standard output",
			long:  "A file appears under its name when it is complete, or not at all. Everything is on stable storage when the command ends.",
			flags: []flagDef{force, keep, recursive, recursiveToo, {name: "ignoreCrc", help: "accepted: checksums are always verified"}, threads},
			min:   1, run: runGet,
		},
		{
			name: "cp", usage: "[-f] [-p | -p[topax]] [-r] [-t <thread count>] <src> ... <dst>", short: "Copy files and directories within the cluster",
			flags: []flagDef{
				force, {name: "p", attached: "topax", help: "keep (t)imes, (o)wnership, (p)ermissions; alone: all three"}, recursive, recursiveToo, threads,
			}, min: 2, run: runCp,
		},
	}
}
