package fscmd

import (
	"context"
	"slices"

	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

// This file declares the file commands. Each is implemented in the file of its name.

// Verbs returns the verbs that work on files, in the order of the help.
func Verbs() []*shell.Verb {
	return slices.Concat(lsVerbs(), treeVerbs(), transfer.Verbs(), contentVerbs(), usageVerbs(), attrVerbs(), aclVerbs(), findVerbs())
}

func treeVerbs() []*shell.Verb {
	rmFlags := []shell.Flag{
		{Name: "f", Long: "force", Help: "no message and no error for what does not exist"},
		{Name: "r", Long: "recursive", Help: "remove directories and what is below them"},
		{Name: "R", Help: "the same as -r"},
		{Name: "skipTrash", Help: "accepted: there is no trash, removal is always at once"},
		{Name: "safely", Help: "ask before removing more than 100 files"},
	}
	rm := &shell.Verb{
		Name: "rm", Usage: "[-f] [-r|-R] [-skipTrash] [-safely] <src> ...", Short: "Remove files; with -r, directories",
		Long: "A directory is removed in one step on the master, or not at all if something below is not yours to remove. A large one goes in parts. " +
			"Its space comes back in the background.",
		Flags: rmFlags, Min: 1, PrintsJSON: true, Run: runRm,
	}
	rmr := *rm
	rmr.Name, rmr.Replaced, rmr.Short = "rmr", "rm -r", "Old spelling of rm -r"
	rmr.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
		sh.Opts["r"] = ""
		return runRm(ctx, sh, args)
	}
	return []*shell.Verb{
		{
			Name: "mkdir", Usage: "[-p] <path> ...", Short: "Make directories",
			Flags: []shell.Flag{{Name: "p", Long: "parents", Help: "make missing parents, be content with existing directories"}},
			Min:   1, Run: runMkdir,
		},
		rm, &rmr,
		{
			Name: "rmdir", Usage: "[--ignore-fail-on-non-empty] <dir> ...", Short: "Remove empty directories",
			Flags: []shell.Flag{{
				Name: "-ignore-fail-on-non-empty", Long: "ignore-fail-on-non-empty",
				Help: "leave directories that are not empty without a word",
			}},
			Min: 1, Run: runRmdir,
		},
		{
			Name: "mv", Usage: "[-f] <src> ... <dst>", Short: "Rename, or move into a directory",
			Flags: []shell.Flag{{Name: "f", Long: "force", Help: "replace an existing file"}},
			Min:   2, Run: runMv,
		},
		{
			Name: "ln", Usage: "[-s] [-f] <target> ... <link>", Short: "Make a link to a file; with -s, a symbolic link",
			Flags: []shell.Flag{
				{Name: "s", Long: "symbolic", Help: "make symbolic links; the target is stored as written"},
				{Name: "f", Long: "force", Help: "replace an existing file"},
			},
			Min: 2, Run: runLn,
		},
		{
			Name: "readlink", Usage: "<link> ...", Short: "Print the targets of symbolic links", Min: 1, PrintsJSON: true, Run: runReadlink,
		},
	}
}

func contentVerbs() []*shell.Verb {
	ends := []shell.Flag{
		{Name: "c", Long: "bytes", Value: "n", Help: "so many bytes instead of 1024"},
		{Name: "n", Long: "lines", Value: "n", Help: "so many lines"},
	}
	appendFile := &shell.Verb{
		Name: "append", Aliases: []string{"appendToFile"}, Usage: "<localsrc> ... <dst>",
		Short: "Append local files (- is standard input) to a file, which is made if it is not there", Min: 2, Run: transfer.RunAppend,
	}
	return []*shell.Verb{
		{
			Name: "cat", Usage: "[-ignoreCrc] <src> ...", Short: "Print files",
			Flags: []shell.Flag{{Name: "ignoreCrc", Help: "accepted: checksums are always verified"}}, Min: 1, Run: transfer.RunCat,
		},
		{
			Name: "text", Usage: "[-ignoreCrc] <src> ...", Short: "Print files, decompressing gzip and bzip2",
			Flags: []shell.Flag{{Name: "ignoreCrc", Help: "accepted: checksums are always verified"}}, Min: 1, Run: runText,
		},
		{Name: "head", Usage: "[-c <n> | -n <n>] <file>", Short: "Print the first 1024 bytes of a file", Flags: ends, Min: 1, Max: 1, Run: runHead},
		{
			Name: "tail", Usage: "[-f] [-s <sleep interval>] [-c <n> | -n <n>] <file>", Short: "Print the last 1024 bytes of a file",
			Long: "With a plus, +<n>, printing begins at that byte or line of the file.",
			Flags: append([]shell.Flag{
				{Name: "f", Long: "follow", Help: "go on printing what is appended"},
				{Name: "s", Long: "sleep-interval", Value: "ms", Help: "with -f: look for new data so often (default 1000)"},
			}, ends...), Min: 1, Max: 1, Run: runTail,
		},
		{
			Name: "getmerge", Usage: "[-nl] [-skip-empty-file] <src> ... <localdst>",
			Short: "Concatenate files, or the files of directories, into one local file; - is standard output",
			Flags: []shell.Flag{
				{Name: "nl", Help: "end each file with a newline"},
				{Name: "skip-empty-file", Help: "add no newline for an empty file"},
			}, Min: 2, Run: transfer.RunGetmerge,
		},
		{
			Name: "checksum", Usage: "[-v] <src> ...", Short: "Print the CRC32C of the content",
			Flags: []shell.Flag{{Name: "v", Long: "verbose", Help: "print the chunk size, too"}}, Min: 1, PrintsJSON: true, Run: runChecksum,
		},
		appendFile,
		{
			Name: "truncate", Usage: "[-w] [-g] <length> <path> ...", Short: "Cut files to a length",
			Flags: []shell.Flag{
				{Name: "w", Help: "say what is waited for"},
				{Name: "g", Long: "grow", Help: "allow a length beyond the end; the new bytes read as zero"},
			}, Min: 2, PrintsJSON: true, Run: runTruncate,
		},
		{
			Name: "touch", Usage: "[-a] [-m] [-t TIMESTAMP (yyyyMMdd:HHmmss) ] [-c] <path> ...", Short: "Set access and modification times; make missing files",
			Flags: []shell.Flag{
				{Name: "a", Help: "only the access time"},
				{Name: "m", Help: "only the modification time"},
				{Name: "t", Value: "timestamp", Help: "this time, yyyyMMdd:HHmmss local, instead of now"},
				{Name: "c", Long: "no-create", Help: "make no files"},
			}, Min: 1, Run: runTouch,
		},
		{Name: "touchz", Usage: "<path> ...", Short: "Make empty files", Min: 1, Run: runTouchz},
	}
}

func usageVerbs() []*shell.Verb {
	human := shell.Flag{Name: "h", Long: "human-readable", Help: "print sizes as 1.5 K, 64 M"}
	header := shell.Flag{Name: "v", Long: "header", Help: "print a header line"}
	du := &shell.Verb{
		Name: "du", Usage: "[-s] [-h] [-v] <path> ...", Short: "Print the size of files and directories",
		Long:  "Columns: bytes, bytes with all replicas, path. A directory shows what is in it; with -s, its total.",
		Flags: []shell.Flag{{Name: "s", Long: "summarize", Help: "one line per argument"}, human, header}, Min: 1, PrintsJSON: true, Run: runDu,
	}
	dus := *du
	dus.Name, dus.Replaced, dus.Short = "dus", "du -s", "Old spelling of du -s"
	dus.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
		sh.Opts["s"] = ""
		return runDu(ctx, sh, args)
	}
	return []*shell.Verb{
		du, &dus,
		{
			Name: "df", Usage: "[-h] [<path> ...]", Short: "Print the cluster's space",
			Long:  "It is counted as the chunkservers' disks have it, with every replica: a file with three takes three times its size. df(1) on a mount divides by three.",
			Flags: []shell.Flag{human}, PrintsJSON: true, Run: runDf,
		},
		{
			Name: "count", Usage: "[-q] [-h] [-v] [-u] <path> ...", Short: "Count directories, files and bytes",
			Long: "Columns: DIR_COUNT FILE_COUNT CONTENT_SIZE PATHNAME; with -q, quotas first.",
			Flags: []shell.Flag{
				{Name: "q", Long: "quota", Help: "print quotas, too"},
				{Name: "u", Help: "print quotas only"},
				human, header,
			}, Min: 1, PrintsJSON: true, Run: runCount,
		},
		{
			Name: "stat", Usage: "[format] <path> ...", Short: "Print attributes",
			Long:  "Format: %a mode in octal, %A in letters, %b or %s bytes, %F type, %g group, %n name, %o chunk size, %r replication,\n%u owner, %x %X access time (UTC, ms), %y %Y modification time. Default %y.",
			Flags: []shell.Flag{{Name: "c", Long: "format", Value: "format", Help: "the format, where stat(1) takes it"}},
			Min:   1, PrintsJSON: true, Run: runStat,
		},
		{
			Name: "test", Usage: "-[defswrz] <path>", Short: "Answer a question about a path with the exit status",
			Flags: []shell.Flag{
				{Name: "d", Help: "is it a directory?"},
				{Name: "e", Help: "does it exist?"},
				{Name: "f", Help: "is it a file?"},
				{Name: "s", Help: "is it longer than zero bytes?"},
				{Name: "w", Help: "may it be written?"},
				{Name: "r", Help: "may it be read?"},
				{Name: "z", Help: "is it zero bytes long?"},
			}, Min: 1, Max: 1, Run: runTest,
		},
	}
}

func attrVerbs() []*shell.Verb {
	recursive := shell.Flag{Name: "R", Long: "recursive", Help: "also what is below directories"}
	return []*shell.Verb{
		{
			Name: "chmod", Usage: "[-R] <MODE[,MODE]... | OCTALMODE> PATH...", Short: "Change permissions",
			Flags: []shell.Flag{recursive}, Min: 2, Lenient: true, Run: runChmod,
		},
		{Name: "chown", Usage: "[-R] [OWNER][:[GROUP]] PATH...", Short: "Change owner and group", Flags: []shell.Flag{recursive}, Min: 2, Run: runChown},
		{Name: "chgrp", Usage: "[-R] GROUP PATH...", Short: "Change the group", Flags: []shell.Flag{recursive}, Min: 2, Run: runChgrp},
		{
			Name: "setrep", Usage: "[-R] [-w] <rep> <path> ...", Short: "Set how many replicas the chunks of files have",
			Long: "A directory means every file below it.",
			Flags: []shell.Flag{
				{Name: "R", Help: "accepted: directories are always descended into"},
				{Name: "w", Long: "wait", Help: "wait until the replicas are there; fail at once when there are fewer chunkservers"},
			}, Min: 2, PrintsJSON: true, Run: runSetrep,
		},
	}
}
