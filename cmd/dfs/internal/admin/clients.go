package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/inuse"
	"dfs/internal/wording"
)

func clientsVerb() *shell.Verb {
	return &shell.Verb{
		Name: "clients", Parent: "admin", Usage: "[--users]", Short: "List the mounts, gateways and programs that have a session, with their load",
		Long: `Each line has a client's machine and release, its calls to the masters, its traffic with the chunkservers, and the numbers of files that it has open or locked. WAITS counts the locks that it waits for. A client is normally silent for up to ten seconds, and its session expires after 30.
With --users, the command lists the eight busiest users of each mount and gateway instead, and the user of each other program. The figures of mounts and gateways include requests that a cache has answered.
Clients measure their load themselves, over five to ten seconds. The command needs an administrator.

Examples:
  dfs admin clients
  dfs admin clients --users`,
		Flags: []shell.Flag{{Name: "users", Help: "list the busiest users of each client"}},
		Max:   shell.NoLimit, PrintsJSON: true, Report: true, Run: runClients,
	}
}

func runClients(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	t, add := clientsTable()
	if sh.Opts.On("users") {
		t, add = usersTable(sh)
	}
	err := sh.FS.Cluster.Clients(ctx, func(c client.ClientInfo) error {
		if sh.JSON {
			sh.PrintJSON(clientJSON(sh, c))
		} else {
			add(c)
		}
		return nil
	})
	switch {
	case err != nil || sh.JSON:
	case len(t.Rows) > 1:
		t.Print(sh.Out)
	case sh.Opts.On("users"):
		sh.Printf("No client has reported an active user\n")
	default:
		sh.Printf("No client has a session\n")
	}
	return err
}

func clientsTable() (t *cli.Table, add func(client.ClientInfo)) {
	t = &cli.Table{Right: []bool{0: true, 3: true, 4: true, 5: true, 6: true, 7: true, 8: true, 9: true}}
	t.Add("SESSION", "MACHINE", "RELEASE", "CALLS", "READ", "WRITTEN", "OPEN", "LOCKED", "WAITS", "SILENT", "MOUNT POINT OR PROGRAM")
	return t, func(c client.ClientInfo) {
		calls, read, written := "-", "-", "-"
		if c.Machine != "" {
			calls, read, written = fmt.Sprintf("%.1f/s", c.Calls), wording.Rate(c.Read), wording.Rate(c.Written)
		}
		t.Add(fmt.Sprint(c.Session), cli.Printable(inuse.Machine(c)), cli.Printable(cmp.Or(c.Release, "-")), calls, read, written,
			fmt.Sprint(c.OpenFiles), fmt.Sprint(c.LockedFiles), fmt.Sprint(c.AwaitedLocks), agoText(c.Silence), cli.Printable(inuse.Program(c)))
	}
}

func usersTable(sh *shell.Shell) (t *cli.Table, add func(client.ClientInfo)) {
	t = &cli.Table{Right: []bool{0: true, 3: true, 4: true, 5: true}}
	t.Add("SESSION", "MACHINE", "USER", "REQUESTS", "READ", "WRITTEN", "MOUNT POINT OR PROGRAM")
	return t, func(c client.ClientInfo) {
		for _, u := range c.Users {
			t.Add(fmt.Sprint(c.Session), cli.Printable(inuse.Machine(c)), cli.Printable(inuse.UserName(sh.Env.Names, u)),
				fmt.Sprintf("%.1f/s", u.Requests), wording.Rate(u.Read), wording.Rate(u.Written), cli.Printable(inuse.Program(c)))
		}
	}
}

func clientJSON(sh *shell.Shell, c client.ClientInfo) shell.Object {
	users := []shell.Object{}
	for _, u := range c.Users {
		users = append(users, shell.Object{
			"user": inuse.UserName(sh.Env.Names, u), "requests_per_second": u.Requests,
			"read_bytes_per_second": int64(u.Read), "written_bytes_per_second": int64(u.Written),
		})
	}
	return shell.Object{
		"session": c.Session, "name": c.Name, "member": c.Member, "release": c.Release, "machine": c.Machine, "address": c.Address,
		"began": c.Began.UTC().Format(time.RFC3339Nano), "silent_seconds": c.Silence.Seconds(),
		"open_files": c.OpenFiles, "locked_files": c.LockedFiles, "awaited_locks": c.AwaitedLocks,
		"calls_per_second": c.Calls, "read_bytes_per_second": int64(c.Read), "written_bytes_per_second": int64(c.Written), "users": users,
	}.WithPath("mount_point", c.MountPoint)
}
