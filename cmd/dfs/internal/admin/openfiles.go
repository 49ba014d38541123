package admin

import (
	"cmp"
	"context"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/inuse"
)

func openFilesVerb() *shell.Verb {
	return &shell.Verb{
		Name: "open-files", OnlyReads: true, Parent: "admin", Usage: "[--locks] [<path> ...]", Short: "List who has which files open, holds their locks or waits for them",
		Long: `The command lists the files at or below each path, by default /. Paths are those in the cluster, not on a mount. Only / includes deleted files that are still open, or that wait for a client whose session has expired. Files in snapshots are never listed. Each line is a lock, a waiter, or the handles of one session. 'dfs admin clients' describes the sessions.
A mount reports opens for reading and closes up to a second late. After a change of leader or the expiry of a session, older handles are listed without their mode. The command needs an administrator.

Examples:
  dfs admin open-files '/apps/shop.db*'
  dfs admin open-files --locks`,
		Flags:      []shell.Flag{{Name: "locks", Help: "list only locks and their waiters"}},
		PrintsJSON: true, Report: true, Run: runOpenFiles,
	}
}

func runOpenFiles(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		args = []string{"/"}
	}
	sessions, err := inuse.ListSessions(ctx, sh.FS.Cluster)
	if err != nil {
		return err
	}
	items, err := sh.ExpandExisting(ctx, args, true, nil)
	if err != nil {
		return err
	}
	first := true
	err = sh.EachItem(ctx, items, nil, func(o shell.Operand) error {
		return sh.FS.Cluster.OpenFiles(ctx, o.Path, func(f client.OpenFile) error {
			if sh.Opts.On("locks") {
				f.Handles, f.Kept = nil, nil
			}
			if len(f.Handles)+len(f.Locks)+len(f.Waiters) > 0 || f.Kept != nil {
				printOpenFile(sh, sessions, f, first)
				first = false
			}
			return nil
		})
	})
	where := ""
	if len(items) == 1 && items[0].Path != "/" {
		where = " at or below " + items[0].Path
	}
	switch {
	case err != nil || !first || sh.Failed || sh.JSON:
	case sh.Opts.On("locks"):
		sh.Printf("No file is locked%s\n", where)
	default:
		sh.Printf("No file is open or locked%s\n", where)
	}
	return err
}

// printOpenFile uses fixed columns, so that a long list need not be kept in memory.
func printOpenFile(sh *shell.Shell, sessions inuse.Sessions, f client.OpenFile, first bool) {
	if sh.JSON {
		sh.PrintJSON(openFileJSON(sessions, f))
		return
	}
	const row = "%9v  %-16s  %7s  %-32s  %s\n"
	if first {
		sh.Printf(row, "SESSION", "MACHINE", "PID", "USE", "PATH")
	}
	for _, u := range sessions.Uses(f) {
		sh.Printf(row, u.Session, u.Machine, u.PID, u.What, inuse.Path(f))
	}
}

func openFileJSON(sessions inuse.Sessions, f client.OpenFile) shell.Object {
	handles := []shell.Object{}
	for _, h := range f.Handles {
		handles = append(handles, shell.Object{"session": h.Session, "machine": inuse.Machine(sessions[h.Session]), "count": h.Count, "mode": inuse.Mode(h)})
	}
	locks := func(list []client.ListedLock, waiting bool) []shell.Object {
		all := []shell.Object{}
		for _, l := range list {
			one := shell.Object{
				"session": l.Session, "machine": inuse.Machine(sessions[l.Session]), "pid": l.PID,
				"posix": l.Kind == client.ByteRange, "exclusive": l.Mode == client.ExclusiveLock, "first": l.First,
			}
			if l.Last != client.LastByte {
				one["last"] = l.Last
			}
			if waiting {
				one["waited_seconds"] = l.Waited.Seconds()
			}
			all = append(all, one)
		}
		return all
	}
	file := shell.Object{"inode": uint64(f.Inode), "handles": handles, "locks": locks(f.Locks, false), "waiters": locks(f.Waiters, true)}
	if k := f.Kept; k != nil {
		file["kept"] = shell.Object{"machine": k.Machine, "waited_seconds": k.Waited.Seconds(), "size": k.Size}
	}
	return file.WithPath("path", f.Path)
}

func listOpenFilesVerb() *shell.Verb {
	return &shell.Verb{
		Name: "listOpenFiles", OnlyReads: true, Parent: "admin", Usage: "[-blockingDecommission] [-path <path>]", Short: "List the files that are open for writing, as HDFS does",
		Long: "After a change of leader or the expiry of a session, the list also has the files that were open for reading. 'dfs admin open-files' shows more.",
		Flags: []shell.Flag{
			{Name: "blockingDecommission", Help: "list nothing, because open files do not hold up a drain"},
			{Name: "path", Value: "path", Help: "list only the files at or below this path"},
		},
		Max: shell.NoLimit, PrintsJSON: true, Report: true, Run: runListOpenFiles,
	}
}

func runListOpenFiles(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	sessions, err := inuse.ListSessions(ctx, sh.FS.Cluster)
	if err != nil {
		return err
	}
	const row = "%-20s\t%-20s\t%s\n"
	if !sh.JSON {
		sh.Printf(row, "Client Host", "Client Name", "Open File Path")
	}
	if sh.Opts.On("blockingDecommission") {
		return nil
	}
	items, err := sh.ExpandExisting(ctx, []string{cmp.Or(sh.Opts["path"], "/")}, true, nil)
	if err != nil {
		return err
	}
	return sh.EachItem(ctx, items, nil, func(o shell.Operand) error {
		return sh.FS.Cluster.OpenFiles(ctx, o.Path, func(f client.OpenFile) error {
			for _, h := range f.Handles {
				switch c := sessions[h.Session]; {
				case !h.Writes || f.Path == "":
				case sh.JSON:
					sh.PrintJSON(shell.Object{"client_host": c.Address, "client_name": c.Name}.WithPath("path", f.Path))
				default:
					sh.Printf(row, c.Address, c.Name, inuse.Path(f))
				}
			}
			return nil
		})
	})
}
