package main

import (
	"context"
	"slices"
)

// This file declares the file commands. Each is implemented in the file of its name.

// fileVerbs returns the verbs that work on files, in the order of the help.
func fileVerbs() []*verb {
	return slices.Concat(lsVerbs(), treeVerbs(), copyVerbs(), contentVerbs(), usageVerbs(), attrVerbs(), aclVerbs(), findVerbs())
}

func treeVerbs() []*verb {
	rmFlags := []flagDef{
		{name: "f", long: "force", help: "no message and no error for what does not exist"},
		{name: "r", long: "recursive", help: "remove directories and what is below them"},
		{name: "R", help: "the same as -r"},
		{name: "skipTrash", help: "accepted: there is no trash, removal is always at once"},
		{name: "safely", help: "ask before removing more than 100 files"},
	}
	rm := &verb{
		name: "rm", usage: "[-f] [-r|-R] [-skipTrash] [-safely] <src> ...", short: "Remove files; with -r, directories",
		long: "A directory is removed in one step on the master, or not at all if something below is not yours to remove. A large one goes in parts. " +
			"Its space comes back in the background.",
		flags: rmFlags, min: 1, printsJSON: true, run: runRm,
	}
	rmr := *rm
	rmr.name, rmr.replaced, rmr.short = "rmr", "rm -r", "Old spelling of rm -r"
	rmr.run = func(ctx context.Context, sh *shell, args []string) error {
		sh.opts["r"] = ""
		return runRm(ctx, sh, args)
	}
	return []*verb{
		{
			name: "mkdir", usage: "[-p] <path> ...", short: "Make directories",
			flags: []flagDef{{name: "p", long: "parents", help: "make missing parents, be content with existing directories"}},
			min:   1, run: runMkdir,
		},
		rm, &rmr,
		{
			name: "rmdir", usage: "[--ignore-fail-on-non-empty] <dir> ...", short: "Remove empty directories",
			flags: []flagDef{{
				name: "-ignore-fail-on-non-empty", long: "ignore-fail-on-non-empty",
				help: "leave directories that are not empty without a word",
			}},
			min: 1, run: runRmdir,
		},
		{
			name: "mv", usage: "[-f] <src> ... <dst>", short: "Rename, or move into a directory",
			flags: []flagDef{{name: "f", long: "force", help: "replace an existing file"}},
			min:   2, run: runMv,
		},
		{
			name: "ln", usage: "[-s] [-f] <target> ... <link>", short: "Make a link to a file; with -s, a symbolic link",
			flags: []flagDef{
				{name: "s", long: "symbolic", help: "make symbolic links; the target is stored as written"},
				{name: "f", long: "force", help: "replace an existing file"},
			},
			min: 2, run: runLn,
		},
		{
			name: "readlink", usage: "<link> ...", short: "Print the targets of symbolic links", min: 1, printsJSON: true, run: runReadlink,
		},
	}
}

func contentVerbs() []*verb {
	ends := []flagDef{
		{name: "c", long: "bytes", value: "n", help: "so many bytes instead of 1024"},
		{name: "n", long: "lines", value: "n", help: "so many lines"},
	}
	appendFile := &verb{
		name: "append", aliases: []string{"appendToFile"}, usage: "<localsrc> ... <dst>",
		short: "Append local files (- is standard input) to a file, which is made if it is not there", min: 2, run: runAppend,
	}
	return []*verb{
		{
			name: "cat", usage: "[-ignoreCrc] <src> ...", short: "Print files",
			flags: []flagDef{{name: "ignoreCrc", help: "accepted: checksums are always verified"}}, min: 1, run: runCat,
		},
		{
			name: "text", usage: "[-ignoreCrc] <src> ...", short: "Print files, decompressing gzip and bzip2",
			flags: []flagDef{{name: "ignoreCrc", help: "accepted: checksums are always verified"}}, min: 1, run: runText,
		},
		{name: "head", usage: "[-c <n> | -n <n>] <file>", short: "Print the first 1024 bytes of a file", flags: ends, min: 1, max: 1, run: runHead},
		{
			name: "tail", usage: "[-f] [-s <sleep interval>] [-c <n> | -n <n>] <file>", short: "Print the last 1024 bytes of a file",
			long: "With a plus, +<n>, printing begins at that byte or line of the file.",
			flags: append([]flagDef{
				{name: "f", long: "follow", help: "go on printing what is appended"},
				{name: "s", long: "sleep-interval", value: "ms", help: "with -f: look for new data so often (default 1000)"},
			}, ends...), min: 1, max: 1, run: runTail,
		},
		{
			name: "getmerge", usage: "[-nl] [-skip-empty-file] <src> ... <localdst>",
			short: "Concatenate files, or the files of directories, into one local file; - is standard output",
			flags: []flagDef{
				{name: "nl", help: "end each file with a newline"},
				{name: "skip-empty-file", help: "add no newline for an empty file"},
			}, min: 2, run: runGetmerge,
		},
		{
			name: "checksum", usage: "[-v] <src> ...", short: "Print the CRC32C of the content",
			flags: []flagDef{{name: "v", long: "verbose", help: "print the chunk size, too"}}, min: 1, printsJSON: true, run: runChecksum,
		},
		appendFile,
		{
			name: "truncate", usage: "[-w] [-g] <length> <path> ...", short: "Cut files to a length",
			flags: []flagDef{
				{name: "w", help: "say what is waited for"},
				{name: "g", long: "grow", help: "allow a length beyond the end; the new bytes read as zero"},
			}, min: 2, printsJSON: true, run: runTruncate,
		},
		{
			name: "touch", usage: "[-a] [-m] [-t TIMESTAMP (yyyyMMdd:HHmmss) ] [-c] <path> ...", short: "Set access and modification times; make missing files",
			flags: []flagDef{
				{name: "a", help: "only the access time"},
				{name: "m", help: "only the modification time"},
				{name: "t", value: "timestamp", help: "this time, yyyyMMdd:HHmmss local, instead of now"},
				{name: "c", long: "no-create", help: "make no files"},
			}, min: 1, run: runTouch,
		},
		{name: "touchz", usage: "<path> ...", short: "Make empty files", min: 1, run: runTouchz},
	}
}

func usageVerbs() []*verb {
	human := flagDef{name: "h", long: "human-readable", help: "print sizes as 1.5 K, 64 M"}
	header := flagDef{name: "v", long: "header", help: "print a header line"}
	du := &verb{
		name: "du", usage: "[-s] [-h] [-v] <path> ...", short: "Print the size of files and directories",
		long:  "Columns: bytes, bytes with all replicas, path. A directory shows what is in it; with -s, its total.",
		flags: []flagDef{{name: "s", long: "summarize", help: "one line per argument"}, human, header}, min: 1, printsJSON: true, run: runDu,
	}
	dus := *du
	dus.name, dus.replaced, dus.short = "dus", "du -s", "Old spelling of du -s"
	dus.run = func(ctx context.Context, sh *shell, args []string) error {
		sh.opts["s"] = ""
		return runDu(ctx, sh, args)
	}
	return []*verb{
		du, &dus,
		{
			name: "df", usage: "[-h] [<path> ...]", short: "Print the cluster's space",
			long:  "It is counted as the chunkservers' disks have it, with every replica: a file with three takes three times its size. df(1) on a mount divides by three.",
			flags: []flagDef{human}, printsJSON: true, run: runDf,
		},
		{
			name: "count", usage: "[-q] [-h] [-v] [-u] <path> ...", short: "Count directories, files and bytes",
			long: "Columns: DIR_COUNT FILE_COUNT CONTENT_SIZE PATHNAME; with -q, quotas first.",
			flags: []flagDef{
				{name: "q", long: "quota", help: "print quotas, too"},
				{name: "u", help: "print quotas only"},
				human, header,
			}, min: 1, printsJSON: true, run: runCount,
		},
		{
			name: "stat", usage: "[format] <path> ...", short: "Print attributes",
			long:  "Format: %a mode in octal, %A in letters, %b or %s bytes, %F type, %g group, %n name, %o chunk size, %r replication,\n%u owner, %x %X access time (UTC, ms), %y %Y modification time. Default %y.",
			flags: []flagDef{{name: "c", long: "format", value: "format", help: "the format, where stat(1) takes it"}},
			min:   1, printsJSON: true, run: runStat,
		},
		{
			name: "test", usage: "-[defswrz] <path>", short: "Answer a question about a path with the exit status",
			flags: []flagDef{
				{name: "d", help: "is it a directory?"},
				{name: "e", help: "does it exist?"},
				{name: "f", help: "is it a file?"},
				{name: "s", help: "is it longer than zero bytes?"},
				{name: "w", help: "may it be written?"},
				{name: "r", help: "may it be read?"},
				{name: "z", help: "is it zero bytes long?"},
			}, min: 1, max: 1, run: runTest,
		},
	}
}

func attrVerbs() []*verb {
	recursive := flagDef{name: "R", long: "recursive", help: "also what is below directories"}
	return []*verb{
		{
			name: "chmod", usage: "[-R] <MODE[,MODE]... | OCTALMODE> PATH...", short: "Change permissions",
			flags: []flagDef{recursive}, min: 2, lenient: true, run: runChmod,
		},
		{name: "chown", usage: "[-R] [OWNER][:[GROUP]] PATH...", short: "Change owner and group", flags: []flagDef{recursive}, min: 2, run: runChown},
		{name: "chgrp", usage: "[-R] GROUP PATH...", short: "Change the group", flags: []flagDef{recursive}, min: 2, run: runChgrp},
		{
			name: "setrep", usage: "[-R] [-w] <rep> <path> ...", short: "Set how many replicas the chunks of files have",
			long: "A directory means every file below it.",
			flags: []flagDef{
				{name: "R", help: "accepted: directories are always descended into"},
				{name: "w", long: "wait", help: "wait until the replicas are there; fail at once when there are fewer chunkservers"},
			}, min: 2, printsJSON: true, run: runSetrep,
		},
	}
}
