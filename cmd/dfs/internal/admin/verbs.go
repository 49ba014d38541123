package admin

import "dfs/cmd/dfs/internal/shell"

// Verbs declares the `dfs admin` commands. Each is implemented in the file of its name.

// Verbs returns the verbs of `dfs admin`, except fsck.
func Verbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "report", Parent: "admin", Usage: "[-live] [-away] [-dead]", Short: "Print the state of the cluster and of each chunkserver",
			Long: "A chunkserver that the master does not hear is away. After a while (dead_after, a minute) it is dead, and its replicas are made anew elsewhere.",
			Flags: []shell.Flag{
				{Name: "live", Help: "only live chunkservers"},
				{Name: "away", Help: "only chunkservers that are away"},
				{Name: "dead", Help: "only dead chunkservers"},
			},
			Max: shell.NoLimit, PrintsJSON: true, Report: true, Run: runReport,
		},
		serversVerb(),
		{
			Name: "health", Parent: "admin", Short: "Print in one line whether the cluster is in order, for monitoring systems",
			Long: `Exit status 0: all is well; 1: something wants a look; 2: data cannot be read or written; 3: no master answers.
What follows the bar is performance data, as monitoring plugins print them.`,
			Max: shell.NoLimit, PrintsJSON: true, Report: true, Timeout: healthTimeout, OnUnreachable: healthUnknown, Run: runHealth,
		},
		{
			Name: "safemode", Parent: "admin", Usage: "get", Short: "Print whether the master is in safe mode", Min: 1,
			Max: 1, PrintsJSON: true, Run: runSafeMode,
		},
		{
			Name: "forget", Parent: "admin", Usage: "<server> ...", Short: "Have the master forget chunkservers that are gone for good",
			Long: `After a start the master is in safe mode until two thirds of the chunkservers that it knows are back, or 30 seconds have passed. Those that were replaced keep it waiting.
A server is named by its id or its address, as 'dfs admin report -dead' prints them; the port can be left out where the machine has one. It must be dead, and no chunk may count on it any more.
Exit status 1: one was not forgotten; the message says what to do. One that comes back after all is taken for a new one.`,
			Flags: []shell.Flag{{Name: "plan", Help: "change nothing, and say whether it can be done"}},
			Min:   1, PrintsJSON: true, Run: runForget,
		},
		{
			Name: "token", Parent: "admin",
			Usage: "client <name> | monitor <name> | admin <name> | chunkserver | master | --revoke <id>",
			Short: "Make a token by which a person, program or machine gets access",
			Long: `It is good for one member and a day, unless --joins and --for say more. What is printed is what to type there. 'dfs admin tokens' lists those that are still good.
A client machine asks on behalf of its users, but not of its root, who counts as nobody there. To change that, make a new token.
A monitor can use 'dfs admin report', 'dfs admin servers', 'dfs admin health' and 'dfs df', and nothing else. An admin is root over all files. A master gets the key by which everybody is let in.`,
			Flags: []shell.Flag{
				{Name: "revoke", Value: "id", Help: "end a token; who has joined by it stays"},
				{Name: "for", Value: "duration", Help: "how long it is good, as in 12h or 7d, up to 30d (24h)"},
				{Name: "joins", Value: "n", Help: "how many members it can make (1)"},
				{Name: "root", Help: "of a client: its root is root in dfs, too"},
				{Name: "user", Value: "name", Help: "of a client: whoever asks counts as this user, with the groups that are known here"},
				{Name: "uids", Value: "first-last", Help: "of a client: only users with these ids can ask; others count as nobody"},
				{Name: "gids", Value: "list", Help: "of a client: the groups that count, as in 1000-1999,100 (with --uids the same range)"},
				{Name: "read-only", Help: "of a client: it can change nothing"},
				{Name: "path", Value: "dir", Help: "of a client: it stays below this directory, also as root, and sees only the way there"},
				{Name: "gateway", Help: "of a client: it can check keys, as 'dfs gateway' must"},
			},
			Max: 2, PrintsJSON: true, Run: runToken,
		},
		{
			Name: "tokens", Parent: "admin", Short: "List the tokens by which somebody can still get access",
			Long: "Each has an id, by which 'dfs admin token --revoke' ends it.", Max: shell.NoLimit, PrintsJSON: true, Run: runTokens,
		},
		{Name: "members", Parent: "admin", Short: "List who has a certificate", Max: shell.NoLimit, PrintsJSON: true, Run: runMembers},
		{
			Name: "expel", Parent: "admin", Usage: "[-f] <role> <name>", Short: "Take a member's access away, at once",
			Long: `'dfs admin members' lists roles and names; a chunkserver can be named by its address, too. The last administrator stays.
With a machine its users are out, and so are tokens that it has made, or that were made for its name. Who has joined by its tokens stays, and is listed.`,
			Flags: []shell.Flag{{Name: "f", Help: "also somebody who is not in the list: a restored master does not know who joined after the backup"}},
			Min:   2, Max: 2, PrintsJSON: true, Run: runExpel,
		},
		{
			Name: "backup", Parent: "admin", Usage: "[-f] <localfile> | -",
			Short: "Write a backup of the master, from which 'dfs admin restore' makes a new one",
			Long: `The master goes on working. The backup is of one moment; it has all names, attributes, and files of up to 4 KiB. What is in chunks stays with the chunkservers.
The file appears when it is whole and on stable storage. Keep it away from the master's disk. With '-' it goes to standard output.`,
			Flags: []shell.Flag{{Name: "f", Help: "replace an existing file"}},
			Min:   1, Max: 1, PrintsJSON: true, NoSession: true, Run: runBackup,
		},
		settingsVerb(),
		mastersVerb(),
		drainVerb(),
		rebalanceVerb(),
		revertVerb(),
	}
}

// InspectVerbs returns the top-level verbs that inspect a cluster.
func InspectVerbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "fsck", Usage: "<path> [-list-corruptfileblocks | [-files [-blocks [-locations]]]]",
			Short: "Check that every chunk below a path has its replicas",
			Long:  "Exit status 0: healthy, or the path does not exist; 1: something is missing or corrupt.", Raw: true,
			PrintsJSON: true, Report: true, Run: runFsck,
		},
		{
			Name: "fileinfo", Usage: "<path> ...", Short: "Print each chunk of a file, and each replica's server, length and state",
			Min: 1, PrintsJSON: true, Run: runFileinfo,
		},
		{Name: "current", Short: "Print which cluster commands go to, and why", NoSession: true, PrintsJSON: true, Run: runCurrent},
	}
}
