package fscmd

import (
	"context"
	"slices"

	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/synccmd"
	"dfs/cmd/dfs/internal/transfer"
)

// This file declares the file commands. Each is implemented in the file of its name.

// Verbs returns the verbs that work on files, in the order of the help.
func Verbs() []*shell.Verb {
	return slices.Concat(lsVerbs(), treeVerbs(), transfer.Verbs(), []*shell.Verb{synccmd.Verb()}, contentVerbs(), usageVerbs(), attrVerbs(), aclVerbs(), xattrVerbs(), findVerbs())
}

func treeVerbs() []*shell.Verb {
	rmFlags := []shell.Flag{
		{Name: "f", Long: "force", Help: "ignore paths that do not exist"},
		{Name: "r", Long: "recursive", Help: "remove directories and their contents"},
		{Name: "R", Help: "the same as -r"},
		{Name: "skipTrash", Help: "delete immediately, even if the trash is on"},
		{Name: "safely", Help: "ask before deleting more than 100 files for good"},
	}
	rm := &shell.Verb{
		Name: "rm", Usage: "[-f] [-r|-R] [-skipTrash] [-safely] <src> ...", Short: "Remove files or directories",
		Long: "If the cluster setting trash_interval or the property fs.trash.interval is not 0, rm moves its operands to /user/NAME/.Trash/Current. " +
			"Otherwise it deletes them.\n\n" +
			"With -r, the master deletes a tree in one step, or not at all if you lack permission for any entry in it. Only a large tree takes several steps. " +
			"The space is reclaimed in the background.",
		Flags: rmFlags, Min: 1, PrintsJSON: true, Run: runRm,
	}
	rmr := *rm
	rmr.Name, rmr.Replaced, rmr.Short = "rmr", "rm -r", "Remove directories recursively (deprecated: use rm -r)"
	rmr.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
		sh.Opts["r"] = ""
		return runRm(ctx, sh, args)
	}
	return []*shell.Verb{
		{
			Name: "mkdir", Usage: "[-p] <path> ...", Short: "Create directories",
			Flags: []shell.Flag{{Name: "p", Long: "parents", Help: "create missing parents, and do not fail if the directory exists"}},
			Min:   1, Run: runMkdir,
		},
		rm, &rmr,
		{
			Name: "expunge", Usage: "[-immediate] [-fs <path>]", Short: "Delete the expired files in your trash",
			Long: "The command deletes the checkpoints in /user/NAME/.Trash that are older than the trash interval, and renames Current to a new checkpoint. " +
				"If the cluster setting trash_interval is not 0, the leader does this regularly for all users.",
			Flags: []shell.Flag{{Name: "immediate", Help: "delete Current and all checkpoints, whatever their age"}}, Run: runExpunge,
		},
		{
			Name: "rmdir", Usage: "[--ignore-fail-on-non-empty] <dir> ...", Short: "Remove empty directories",
			Flags: []shell.Flag{{
				Name: "-ignore-fail-on-non-empty", Long: "ignore-fail-on-non-empty",
				Help: "silently skip directories that are not empty",
			}},
			Min: 1, Run: runRmdir,
		},
		{
			Name: "mv", Usage: "[-f] <src> ... <dst>", Short: "Rename or move files and directories",
			Flags: []shell.Flag{{Name: "f", Long: "force", Help: "replace an existing file"}},
			Min:   2, Run: runMv,
		},
		{
			Name: "ln", Usage: "[-s] [-f] <target> ... <link>", Short: "Create hard or symbolic links",
			Flags: []shell.Flag{
				{Name: "s", Long: "symbolic", Help: "create symbolic links; the target is stored exactly as given"},
				{Name: "f", Long: "force", Help: "replace an existing file"},
			},
			Min: 2, Run: runLn,
		},
		{
			Name: "readlink", OnlyReads: true, Usage: "<link> ...", Short: "Print the targets of symbolic links", Min: 1, PrintsJSON: true, Run: runReadlink,
		},
	}
}

func contentVerbs() []*shell.Verb {
	ends := []shell.Flag{
		{Name: "c", Long: "bytes", Value: "n", Help: "print n bytes instead of 1024"},
		{Name: "n", Long: "lines", Value: "n", Help: "print n lines"},
	}
	appendFile := &shell.Verb{
		Name: "append", Aliases: []string{"appendToFile"}, Usage: "[-n] <localsrc> ... <dst>",
		Short: "Append local files to a file in the cluster",
		Long:  "The destination is created if it does not exist. Use - as the source to read standard input.",
		Flags: []shell.Flag{{Name: "n", Help: "ignored: the data always continues the last chunk"}},
		Min:   2, Run: transfer.RunAppend,
	}
	return []*shell.Verb{
		{
			Name: "cat", OnlyReads: true, Usage: "[-ignoreCrc] <src> ...", Short: "Print the contents of files",
			Flags: []shell.Flag{{Name: "ignoreCrc", Help: "ignored: checksums are always verified"}}, Min: 1, Run: transfer.RunCat,
		},
		{
			Name: "text", OnlyReads: true, Usage: "[-ignoreCrc] <src> ...", Short: "Print files, decompressing gzip and bzip2",
			Flags: []shell.Flag{{Name: "ignoreCrc", Help: "ignored: checksums are always verified"}}, Min: 1, Run: runText,
		},
		{Name: "head", OnlyReads: true, Usage: "[-c <n> | -n <n>] <file>", Short: "Print the first 1024 bytes of a file", Flags: ends, Min: 1, Max: 1, Run: runHead},
		{
			Name: "tail", OnlyReads: true, Usage: "[-f] [-s <sleep interval>] [-c <n> | -n <n>] <file>", Short: "Print the last 1024 bytes of a file",
			Long: "If the value of -c or -n is written as +<n>, the output starts at that byte or line of the file.",
			Flags: append([]shell.Flag{
				{Name: "f", Long: "follow", Help: "keep printing data as it is appended"},
				{Name: "s", Long: "sleep-interval", Value: "ms", Help: "polling interval of -f (default 1000)"},
			}, ends...), Min: 1, Max: 1, Run: runTail,
		},
		{
			Name: "getmerge", OnlyReads: true, Usage: "[-nl] [-skip-empty-file] <src> ... <localdst>",
			Short: "Concatenate files into one local file",
			Long:  "If a source is a directory, the files in it are concatenated. Use - as the destination to write to standard output.",
			Flags: []shell.Flag{
				{Name: "nl", Help: "add a newline after each file"},
				{Name: "skip-empty-file", Help: "with -nl, add no newline after an empty file"},
			}, Min: 2, Run: transfer.RunGetmerge,
		},
		{
			Name: "checksum", OnlyReads: true, Usage: "[-v] <src> ...", Short: "Print the CRC32C checksums of files",
			Long:  "With -D dfs.checksum.combine.mode=MD5MD5CRC, the command reads the file and prints the default checksum of HDFS, which depends on the chunk size.",
			Flags: []shell.Flag{{Name: "v", Long: "verbose", Help: "also print the chunk size"}}, Min: 1, PrintsJSON: true, Run: runChecksum,
		},
		appendFile,
		concatVerb(),
		{
			Name: "truncate", Usage: "[-w] [-g] <length> <path> ...", Short: "Truncate files to a given length",
			Flags: []shell.Flag{
				{Name: "w", Help: "print a \"Waiting for\" line for each file, as HDFS does; the command always waits"},
				{Name: "g", Long: "grow", Help: "allow a length greater than the file's size; the added bytes are zeros"},
			}, Min: 2, PrintsJSON: true, Run: runTruncate,
		},
		{
			Name: "touch", Usage: "[-a] [-m] [-t TIMESTAMP (yyyyMMdd:HHmmss) ] [-c] <path> ...", Short: "Set access and modification times, and create missing files",
			Flags: []shell.Flag{
				{Name: "a", Help: "set only the access time"},
				{Name: "m", Help: "set only the modification time"},
				{Name: "t", Value: "timestamp", Help: "use this local time (yyyyMMdd:HHmmss) instead of the current time"},
				{Name: "c", Long: "no-create", Help: "do not create missing files"},
			}, Min: 1, Run: runTouch,
		},
		{Name: "touchz", Usage: "<path> ...", Short: "Create empty files", Min: 1, Run: runTouchz},
	}
}

const statHelp = `The format defaults to %y, and may contain these sequences:
  %a, %A  permissions, in octal or as letters
  %b, %s  size in bytes
  %F      file type
  %g      group
  %n      name
  %o      chunk size
  %r      replication factor
  %u      owner
  %x, %X  access time, as a UTC date or in milliseconds since 1970
  %y, %Y  modification time, in the same two forms

Example:
  dfs stat '%n %b %r' /data/report.csv`

func usageVerbs() []*shell.Verb {
	human := shell.Flag{Name: "h", Long: "human-readable", Help: "print sizes with units, such as 1.5 K or 64 M"}
	header := shell.Flag{Name: "v", Long: "header", Help: "print a header line"}
	noSnapshots := shell.Flag{Name: "x", Help: "exclude snapshots; accepted for compatibility with HDFS"}
	du := &shell.Verb{
		Name: "du", OnlyReads: true, Usage: "[-s] [-h] [-v] [-x] <path> ...", Short: "Print the size of files and directories",
		Long:  "The columns are the size in bytes, the size of all replicas together, and the path. For a directory, du prints one line per entry.",
		Flags: []shell.Flag{{Name: "s", Long: "summarize", Help: "print one total per argument"}, human, header, noSnapshots}, Min: 1, PrintsJSON: true, Run: runDu,
	}
	dus := *du
	dus.Name, dus.Replaced, dus.Short = "dus", "du -s", "Print total sizes (deprecated: use du -s)"
	dus.Run = func(ctx context.Context, sh *shell.Shell, args []string) error {
		sh.Opts["s"] = ""
		return runDu(ctx, sh, args)
	}
	return []*shell.Verb{
		du, &dus,
		{
			Name: "df", OnlyReads: true, Usage: "[-h] [<path> ...]", Short: "Print the cluster's capacity, used space and free space",
			Long:  "The figures are raw disk space and include every replica: a file with three replicas uses three times its size. On a mount, df(1) shows them divided by three.",
			Flags: []shell.Flag{human}, PrintsJSON: true, Run: runDf,
		},
		{
			Name: "count", OnlyReads: true, Usage: "[-q] [-h] [-v] [-t [<storage type>]] [-u] [-x] [-e] [-s] <path> ...", Short: "Count directories, files and bytes",
			Long: "The columns are DIR_COUNT, FILE_COUNT, CONTENT_SIZE and PATHNAME. The quota columns show the directory's own limits on names and on space, and what is left of each; none and inf mean that it has no limit.",
			Flags: []shell.Flag{
				{Name: "q", Long: "quota", Help: "print the quota columns before the others"},
				{Name: "u", Help: "print only the quota columns and the path"},
				{Name: "t", Help: "with -q or -u, print HDFS's columns for quotas by storage type, which dfs does not have"},
				{Name: "e", Help: "print the erasure coding policy that applies"},
				{Name: "s", Help: "print the data that the snapshots of the directory, and of those below it, retain; this is an estimate, and 'dfs snapshot ls --measure' has the real figures"},
				human, header, noSnapshots,
			}, Min: 1, PrintsJSON: true, Run: runCount,
		},
		{
			Name: "stat", OnlyReads: true, Usage: "[format] <path> ...", Short: "Print the attributes of files and directories",
			Long:  statHelp,
			Flags: []shell.Flag{{Name: "c", Long: "format", Value: "format", Help: "give the format as an option, as in stat(1)"}},
			Min:   1, PrintsJSON: true, Run: runStat,
		},
		{
			Name: "test", OnlyReads: true, Usage: "-[defswrz] <path>", Short: "Test a path, and report the result in the exit status",
			Long: "The exit status is 0 if the condition is true, and 1 if it is false. It is 255 if a mount gives the path two meanings.",
			Flags: []shell.Flag{
				{Name: "d", Help: "the path is a directory"},
				{Name: "e", Help: "the path exists"},
				{Name: "f", Help: "the path exists and is not a directory"},
				{Name: "s", Help: "the size is greater than zero"},
				{Name: "w", Help: "you have write permission"},
				{Name: "r", Help: "you have read permission"},
				{Name: "z", Help: "the size is zero"},
			}, Min: 1, Max: 1, Run: runTest,
		},
	}
}

func attrVerbs() []*shell.Verb {
	recursive := shell.Flag{Name: "R", Long: "recursive", Help: "include everything below directories"}
	return []*shell.Verb{
		{
			Name: "chmod", Usage: "[-R] <MODE[,MODE]... | OCTALMODE> PATH...", Short: "Change permissions",
			Flags: []shell.Flag{recursive}, Min: 2, Lenient: true, Run: runChmod,
		},
		{Name: "chown", Usage: "[-R] [OWNER][:[GROUP]] PATH...", Short: "Change the owner and group", Flags: []shell.Flag{recursive}, Min: 2, Run: runChown},
		{Name: "chgrp", Usage: "[-R] GROUP PATH...", Short: "Change the group", Flags: []shell.Flag{recursive}, Min: 2, Run: runChgrp},
		{
			Name: "setrep", Usage: "[-R] [-w] <rep> <path> ...", Short: "Set the replication factor of files",
			Long: "For a directory, the command changes every file below it.\n\nExample:\n  dfs setrep -w 2 /scratch",
			Flags: []shell.Flag{
				{Name: "R", Help: "ignored: setrep is always recursive"},
				{Name: "w", Long: "wait", Help: "wait until replication is complete; fail immediately if there are too few live chunkservers"},
			}, Min: 2, PrintsJSON: true, Run: runSetrep,
		},
	}
}
