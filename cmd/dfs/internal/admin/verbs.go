package admin

import (
	"context"

	"dfs/cmd/dfs/internal/shell"
)

// This file declares the `dfs admin` commands. Each is implemented in the file of its name.

// Verbs returns the verbs of `dfs admin`, except fsck.
func Verbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "report", Parent: "admin", Usage: "[-live] [-away] [-dead]", Short: "Print the state of the cluster and of each chunkserver",
			Long: "A chunkserver is away when its heartbeats are overdue. " +
				"After dead_after (one minute by default) it is dead, and the master replaces its replicas on other chunkservers.",
			Flags: []shell.Flag{
				{Name: "live", Help: "list only live chunkservers"},
				{Name: "away", Help: "list only chunkservers that are away"},
				{Name: "dead", Help: "list only dead chunkservers"},
			},
			Max: shell.NoLimit, PrintsJSON: true, Report: true, ForAnyUser: true, Run: runReport,
		},
		serversVerb(),
		disksVerb(),
		{
			Name: "health", Parent: "admin", Usage: "[--ignore <finding>,...]", Short: "Check the cluster's health and print one line for monitoring systems",
			Long: `The exit status is 0 if the cluster is healthy, 1 if it needs attention, 2 if data cannot be read or written, and 3 if no master answers.
The text after the '|' is performance data in the format of Nagios plugins. During an upgrade, a note names the next step; it does not change the status.

Example:
  dfs admin health --ignore quotas`,
			Flags: []shell.Flag{{Name: "ignore", Value: "finding,...", Repeats: true, Help: "omit these findings, such as quotas; --json shows the name of each"}},
			Max:   shell.NoLimit, PrintsJSON: true, Report: true, ForAnyUser: true, Timeout: healthTimeout, OnUnreachable: healthUnknown, Run: runHealth,
		},
		{
			Name: "safemode", Parent: "admin", Usage: "get | enter | leave | wait", Short: "Print whether the cluster is in safe mode, or enter or leave it",
			Long: `After 'enter', the leader refuses changes until 'leave', also across restarts. Files that are already open for writing can still be written and closed.
A new leader is also in safe mode until the chunkservers have reported; 'leave' does not shorten that. 'wait' returns when safe mode is off.`,
			Min: 1, Max: 1, PrintsJSON: true, ForAnyUser: true, Run: runSafeMode,
		},
		{
			Name: "forget", Parent: "admin", Usage: "<server> ...", Short: "Remove permanently lost or decommissioned chunkservers from the master",
			Long: `After a start, the master stays in safe mode until two thirds of the known chunkservers have registered, or 30 seconds have passed. Chunkservers that no longer exist prolong this wait until you forget them.
Identify a chunkserver by its id or address, as 'dfs admin report -dead' prints them. You can omit the port if the machine has only one chunkserver. The chunkserver must be dead, and no chunk may still depend on it. If it returns later, the master treats it as a new server.
The exit status is 1 if a chunkserver could not be forgotten; the message says what to do.`,
			Flags: []shell.Flag{{Name: "plan", Help: "check whether the chunkservers can be forgotten, without changing anything"}},
			Min:   1, PrintsJSON: true, Run: runForget,
		},
		{
			Name: "token", Parent: "admin",
			Usage: "client <name> | monitor <name> | admin <name> | chunkserver | master | --revoke <id>",
			Short: "Create a token with which a user or machine joins the cluster",
			Long: `The command prints the 'dfs login' or 'dfs join' command to run on the new machine. By default, a token admits one member and expires after a day. 'dfs admin tokens' lists the valid tokens.
A client machine acts for all of its users except root, which is mapped to nobody (root squash). To change a client's restrictions, log it in again with a new token. If its users have created keys there, add --keep-keys or --revoke-keys.
With --prefix, many clients share one token, and each chooses the rest of its name. A provisioner, such as the driver for Kubernetes, manages the quotas and snapshots below its directory, and creates tokens for that directory with its own name as the prefix.
A monitor can run only 'dfs admin report', 'dfs admin servers', 'dfs admin disks', 'dfs admin health' and 'dfs df'. An admin has root access to all files. A master receives the private key of the cluster's certificate authority.

Examples:
  dfs admin token chunkserver --joins 5
  dfs admin token client ws1 --uids 1000-1999
  dfs admin token client backup --root --read-only
  dfs admin token client dr --root --read-only --path /projects --mirror
  dfs admin token client lab --prefix --joins 50
  dfs admin token client k8s --root --path /k8s --provisioner`,
			Flags: []shell.Flag{
				{Name: "revoke", Value: "id", Help: "revoke a token; members that joined with it keep their access"},
				{Name: "for", Value: "duration", Help: "lifetime, such as 12h or 7d, at most 30d (default: 24h)"},
				{Name: "joins", Value: "n", Help: "number of members that can join with the token (default: 1)"},
				{Name: "root", Help: "client only: give the machine's root user root access in dfs"},
				{Name: "user", Value: "name", Help: "client only: map all users to this user, with its groups on this machine"},
				{Name: "uids", Value: "first-last", Help: "client only: allow only these user ids, and map all others to nobody"},
				{Name: "gids", Value: "list", Help: "client only: allow only these group ids, such as 1000-1999,100 (default: the range of --uids)"},
				{Name: "read-only", Help: "client only: allow only reading"},
				{Name: "path", Value: "dir", Help: "client only: restrict all users, including root, to this directory; its parents show only the path to it"},
				{Name: "gateway", Help: "client only: allow the client to verify keys, which 'dfs gateway' requires"},
				{Name: "provisioner", Help: "client only, with --root and --path: allow the client to manage quotas, snapshots and clients below that directory"},
				{Name: "mirror", Help: "client only, with --root and --read-only: allow a mirror in another cluster to keep two snapshots of the directory in --path"},
				{Name: "prefix", Help: "client only: use the name as a prefix, to which each machine adds its own with 'dfs login --name'"},
				{Name: "keep-keys", Help: "keep the keys that were created under this name, as far as the new restrictions allow them"},
				{Name: "revoke-keys", Help: "let the login revoke the keys that were created under this name"},
			},
			Max: 2, PrintsJSON: true, Run: runToken,
		},
		{
			Name: "tokens", Parent: "admin", Short: "List the tokens that can still be used to join the cluster",
			Long: "To revoke a token, pass its id to 'dfs admin token --revoke'.", Max: shell.NoLimit, PrintsJSON: true, Run: runTokens,
		},
		{Name: "members", Parent: "admin", Short: "List the machines and users that have a certificate of the cluster", Max: shell.NoLimit, PrintsJSON: true, Run: runMembers},
		{
			Name: "expel", Parent: "admin", Usage: "[-f] <role> <name>", Short: "Revoke a member's access immediately",
			Long: `'dfs admin members' lists the roles and names. You can also identify a chunkserver by its address. The last administrator cannot be expelled.
Expelling a machine also locks out its users, and revokes the tokens that it created or that were created for its name or its prefix. Members that joined with its tokens keep their access; the command lists them.

Example:
  dfs admin expel client ws1`,
			Flags: []shell.Flag{{Name: "f", Help: "expel the name even if it is not listed; a master that was restored without an access record lacks newer members"}},
			Min:   2, Max: 2, PrintsJSON: true, Run: runExpel,
		},
		{
			Name: "backup", Parent: "admin", Usage: "[-f] <localfile> | -",
			Short: "Back up the master's metadata, for use with 'dfs admin restore'",
			Long: `The master keeps serving during the backup. The backup is a consistent snapshot of all names, attributes and files of up to 4 KiB. It does not include the chunks of larger files, which stay on the chunkservers.
The file appears only when it is complete and on stable storage. Do not keep it on the master's disk. Use '-' to write to standard output.
The master encrypts the backup if the setting backup_recipients has keys. If it has none, the command refuses a name that ends in .age.

Example:
  dfs admin backup /mnt/offsite/dfs.backup`,
			Flags: []shell.Flag{{Name: "f", Help: "replace an existing file"}},
			Min:   1, Max: 1, PrintsJSON: true, NoSession: true, Run: runBackup,
		},
		settingsVerb(),
		mastersVerb(),
		drainVerb(),
		rebalanceVerb(),
		revertVerb(),
		lossesVerb(),
		clientsVerb(),
		openFilesVerb(),
		listOpenFilesVerb(),
		saveNamespaceVerb(),
		printTopologyVerb(),
		refreshNodesVerb(),
	}
}

// InspectVerbs returns the top-level verbs that inspect a cluster.
func InspectVerbs() []*shell.Verb {
	return []*shell.Verb{
		fsckVerb(fsckOptions{}, "-includeSnapshots also checks the chunks that only snapshots hold, which 'dfs admin fsck' always does."),
		{
			Name: "fileinfo", OnlyReads: true, Usage: "<path> ...", Short: "Print a file's chunks, and the server, length and state of each replica or fragment",
			Min: 1, PrintsJSON: true, Run: runFileinfo,
		},
		{Name: "current", Short: "Print which cluster commands connect to, and why", NoSession: true, PrintsJSON: true, Run: runCurrent},
		getconfVerb(),
	}
}

// FsckVerb returns `dfs admin fsck`. Health and the runbooks rely on it, so it covers snapshots.
func FsckVerb() *shell.Verb {
	return fsckVerb(fsckOptions{snapshots: true}, "Unlike 'dfs fsck', it always checks the chunks that only snapshots hold.")
}

func fsckVerb(defaults fsckOptions, aboutSnapshots string) *shell.Verb {
	return &shell.Verb{
		Name: "fsck", OnlyReads: true, Usage: "<path> [-list-corruptfileblocks | [-files [-blocks [-locations | -racks]]]] [-openforwrite] [-includeSnapshots] [-storagepolicies] [-lengths] [-resume <cursor>]",
		Short: "Check the files below a path for missing, corrupt and under-replicated chunks",
		Long: `The exit status is 0 if the files are healthy or the path does not exist, and 1 if a chunk is missing or corrupt, or a file was cut. Files that are open for writing are always checked; -openforwrite also lists them. ` + aboutSnapshots + `

An erasure-coded chunk is under-replicated if it lacks a fragment, and missing if it has fewer than its code needs. -storagepolicies lists the files that have coded chunks, or chunks outside their class of chunkservers.

A file was cut if its replicas reach beyond its size, which releases up to 0.8.0 could cause. The check asks the chunkservers about the first 1,024 files that may be affected, and with -lengths about all, which can take a disk seek for each.

The check continues by itself after a change of leader. If it is interrupted or fails, it prints the problems found so far, and a cursor. Run it again with the same path and -resume to continue there; the totals and the exit status then cover both runs. A file that is renamed during the check may be skipped or counted twice.`,
		Raw: true, ForAnyUser: true, PrintsJSON: true, Report: true,
		Run: func(ctx context.Context, sh *shell.Shell, args []string) error {
			return runFsck(ctx, sh, defaults, args)
		},
	}
}
