package main

// adminVerbs declares the `dfs admin` commands. Each is implemented in the file of its name.

func adminVerbs() []*verb {
	return []*verb{
		{
			name: "report", parent: "admin", usage: "[-live] [-away] [-dead]", short: "Print the state of the cluster and of each chunkserver",
			long: "A chunkserver that the master does not hear is away. After a while (dead_after, a minute) it is dead, and its replicas are made anew elsewhere.",
			flags: []flagDef{
				{name: "live", help: "only live chunkservers"},
				{name: "away", help: "only chunkservers that are away"},
				{name: "dead", help: "only dead chunkservers"},
			},
			max: noLimit, printsJSON: true, report: true, run: runReport,
		},
		serversVerb(),
		{
			name: "health", parent: "admin", short: "Print in one line whether the cluster is in order, for monitoring systems",
			long: `Exit status 0: all is well; 1: something wants a look; 2: data cannot be read or written; 3: no master answers.
What follows the bar is performance data, as monitoring plugins print them.`,
			max: noLimit, printsJSON: true, report: true, timeout: healthTimeout, onUnreachable: (*shell).healthUnknown, run: runHealth,
		},
		{
			name: "safemode", parent: "admin", usage: "get", short: "Print whether the master is in safe mode", min: 1,
			max: 1, printsJSON: true, run: runSafeMode,
		},
		{
			name: "forget", parent: "admin", usage: "<server> ...", short: "Have the master forget chunkservers that are gone for good",
			long: `After a start the master is in safe mode until two thirds of the chunkservers that it knows are back, or 30 seconds have passed. Those that were replaced keep it waiting.
A server is named by its id or its address, as 'dfs admin report -dead' prints them; the port can be left out where the machine has one. It must be dead, and no chunk may count on it any more.
Exit status 1: one was not forgotten; the message says what to do. One that comes back after all is taken for a new one.`,
			flags: []flagDef{{name: "plan", help: "change nothing, and say whether it can be done"}},
			min:   1, printsJSON: true, run: runForget,
		},
		{
			name: "token", parent: "admin",
			usage: "client <name> | monitor <name> | admin <name> | chunkserver | master | --revoke <id>",
			short: "Make a token by which a person, program or machine gets access",
			long: `It is good for one member and a day, unless --joins and --for say more. What is printed is what to type there. 'dfs admin tokens' lists those that are still good.
A client machine asks on behalf of its users, but not of its root, who counts as nobody there. To change that, make a new token.
A monitor can use 'dfs admin report', 'dfs admin servers', 'dfs admin health' and 'dfs df', and nothing else. An admin is root over all files. A master gets the key by which everybody is let in.`,
			flags: []flagDef{
				{name: "revoke", value: "id", help: "end a token; who has joined by it stays"},
				{name: "for", value: "duration", help: "how long it is good, as in 12h or 7d, up to 30d (24h)"},
				{name: "joins", value: "n", help: "how many members it can make (1)"},
				{name: "root", help: "of a client: its root is root in dfs, too"},
				{name: "user", value: "name", help: "of a client: whoever asks counts as this user, with the groups that are known here"},
				{name: "uids", value: "first-last", help: "of a client: only users with these ids can ask; others count as nobody"},
				{name: "gids", value: "list", help: "of a client: the groups that count, as in 1000-1999,100 (with --uids the same range)"},
				{name: "read-only", help: "of a client: it can change nothing"},
				{name: "path", value: "dir", help: "of a client: it stays below this directory, also as root, and sees only the way there"},
				{name: "gateway", help: "of a client: it can check keys, as 'dfs gateway' must"},
			},
			max: 2, printsJSON: true, run: runToken,
		},
		{
			name: "tokens", parent: "admin", short: "List the tokens by which somebody can still get access",
			long: "Each has an id, by which 'dfs admin token --revoke' ends it.", max: noLimit, printsJSON: true, run: runTokens,
		},
		{name: "members", parent: "admin", short: "List who has a certificate", max: noLimit, printsJSON: true, run: runMembers},
		{
			name: "expel", parent: "admin", usage: "[-f] <role> <name>", short: "Take a member's access away, at once",
			long: `'dfs admin members' lists roles and names; a chunkserver can be named by its address, too. The last administrator stays.
With a machine its users are out, and so are tokens that it has made, or that were made for its name. Who has joined by its tokens stays, and is listed.`,
			flags: []flagDef{{name: "f", help: "also somebody who is not in the list: a restored master does not know who joined after the backup"}},
			min:   2, max: 2, printsJSON: true, run: runExpel,
		},
		{
			name: "backup", parent: "admin", usage: "[-f] <localfile> | -",
			short: "Write a backup of the master, from which 'dfs admin restore' makes a new one",
			long: `The master goes on working. The backup is of one moment; it has all names, attributes, and files of up to 4 KiB. What is in chunks stays with the chunkservers.
The file appears when it is whole and on stable storage. Keep it away from the master's disk. With '-' it goes to standard output.`,
			flags: []flagDef{{name: "f", help: "replace an existing file"}},
			min:   1, max: 1, printsJSON: true, noSession: true, run: runBackup,
		},
		settingsVerb(),
		mastersVerb(),
		drainVerb(),
		rebalanceVerb(),
		revertVerb(),
	}
}

func inspectVerbs() []*verb {
	return []*verb{
		{
			name: "fsck", usage: "<path> [-list-corruptfileblocks | [-files [-blocks [-locations]]]]",
			short: "Check that every chunk below a path has its replicas",
			long:  "Exit status 0: healthy, or the path does not exist; 1: something is missing or corrupt.", raw: true,
			printsJSON: true, report: true, run: runFsck,
		},
		{
			name: "fileinfo", usage: "<path> ...", short: "Print each chunk of a file, and each replica's server, length and state",
			min: 1, printsJSON: true, run: runFileinfo,
		},
		{name: "current", short: "Print which cluster commands go to, and why", noSession: true, printsJSON: true, run: runCurrent},
	}
}
