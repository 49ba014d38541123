package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
)

func adminVerbs() []*verb {
	return []*verb{
		{
			name: "report", under: "admin", usage: "[-live] [-away] [-dead]", short: "Print the state of the cluster and of each chunkserver",
			long: "A chunkserver that the master does not hear is away. After a while (dead_after, a minute) it is dead, and its replicas are made anew elsewhere.",
			flags: []flagDef{
				{name: "live", help: "only live chunkservers"}, {name: "away", help: "only chunkservers that are away"}, {name: "dead", help: "only dead chunkservers"},
			},
			max: noLimit, printsJSON: true, report: true, run: runReport,
		},
		serversVerb(),
		{
			name: "health", under: "admin", short: "Print in one line whether the cluster is in order, for monitoring systems",
			long: `Exit status 0: all is well; 1: something wants a look; 2: data cannot be read or written; 3: no master answers.
What follows the bar is performance data, as monitoring plugins print them.`,
			max: noLimit, printsJSON: true, report: true, patience: healthPatience, unreached: (*shell).healthUnknown, run: runHealth,
		},
		{
			name: "safemode", under: "admin", usage: "get", short: "Print whether the master is in safe mode", min: 1, max: 1, printsJSON: true, run: runSafeMode,
		},
		{
			name: "forget", under: "admin", usage: "<server> ...", short: "Have the master forget chunkservers that are gone for good",
			long: `After a start the master is in safe mode until two thirds of the chunkservers that it knows are back, or 30 seconds have passed. Those that were replaced keep it waiting.
A server is named by its id or its address, as 'dfs admin report -dead' prints them; the port can be left out where the machine has one. It must be dead, and no chunk may count on it any more.
Exit status 1: one was not forgotten; the message says what to do. One that comes back after all is taken for a new one.`,
			flags: []flagDef{{name: "plan", help: "change nothing, and say whether it can be done"}},
			min:   1, printsJSON: true, run: runForget,
		},
		{
			name: "token", under: "admin", usage: "client <name> | monitor <name> | admin <name> | chunkserver | master | --revoke <id>", short: "Make a token by which a person, program or machine gets access",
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
			},
			max: 2, printsJSON: true, run: runToken,
		},
		{
			name: "tokens", under: "admin", short: "List the tokens by which somebody can still get access",
			long: "Each has an id, by which 'dfs admin token --revoke' ends it.", max: noLimit, printsJSON: true, run: runTokens,
		},
		{name: "members", under: "admin", short: "List who has a certificate", max: noLimit, printsJSON: true, run: runMembers},
		{
			name: "expel", under: "admin", usage: "[-f] <role> <name>", short: "Take a member's access away, at once",
			long: `'dfs admin members' lists roles and names; a chunkserver can be named by its address, too. The last administrator stays.
With a machine its users are out, and so are tokens that it has made, or that were made for its name. Who has joined by its tokens stays, and is listed.`,
			flags: []flagDef{{name: "f", help: "also somebody who is not in the list: a restored master does not know who joined after the backup"}},
			min:   2, max: 2, printsJSON: true, run: runExpel,
		},
		{
			name: "backup", under: "admin", usage: "[-f] <localfile> | -", short: "Write a backup of the master, from which 'dfs admin restore' makes a new one",
			long: `The master goes on working. The backup is of one moment; it has all names, attributes, and files of up to 4 KiB. What is in chunks stays with the chunkservers.
The file appears when it is whole and on stable storage. Keep it away from the master's disk. With '-' it goes to standard output.`,
			flags: []flagDef{{name: "f", help: "replace an existing file"}},
			min:   1, max: 1, printsJSON: true, aside: true, run: runBackup,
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
			name: "fsck", usage: "<path> [-list-corruptfileblocks | [-files [-blocks [-locations]]]]", short: "Check that every chunk below a path has its replicas",
			long: "Exit status 0: healthy, or the path does not exist; 1: something is missing or corrupt.", raw: true, printsJSON: true, report: true, run: runFsck,
		},
		{
			name: "fileinfo", usage: "<path> ...", short: "Print each chunk of a file, and each replica's server, length and state",
			min: 1, printsJSON: true, run: runFileinfo,
		},
		{name: "current", short: "Print which cluster commands go to, and why", aside: true, printsJSON: true, run: runCurrent},
	}
}

// hadoopDate is how Java prints a Date.
const hadoopDate = "Mon Jan 02 15:04:05 MST 2006"

// noOperands refuses operands of a verb that takes none.
func noOperands(args []string) error {
	if len(args) > 0 {
		return usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	return nil
}

func runReport(ctx context.Context, sh *shell, args []string) error {
	r, err := sh.reportByAddress(ctx, args)
	if err != nil {
		return err
	}
	if sh.json {
		sh.printJSON(reportJSON(r))
		return nil
	}
	w, t := sh.out, r.Totals
	if r.SafeMode {
		fmt.Fprintln(w, "Safe mode is ON")
	}
	present := t.Free + t.Used
	bytesLine(w, "Configured Capacity", t.Capacity)
	bytesLine(w, "Present Capacity", present)
	bytesLine(w, "DFS Remaining", t.Free)
	bytesLine(w, "DFS Used", t.Used)
	sh.printf("DFS Used%%: %s%%\n", percent(t.Used, present, 2))
	fmt.Fprintln(w, "Replicated Blocks:")
	if !r.Scanned {
		fmt.Fprintln(w, "\t(a scan is under way; the numbers are of the last one)")
	}
	sh.printf("\tUnder replicated blocks: %d\n", r.UnderReplicated)
	sh.printf("\tBlocks with corrupt replicas: %d\n", r.Corrupt)
	sh.printf("\tMissing blocks: %d\n", r.Missing)
	if r.Waiting > 0 {
		sh.printf("\tBlocks that wait for datanodes, or to be compared: %d\n", r.Waiting)
	}
	if r.Missing+r.Waiting > 0 {
		fmt.Fprintln(w, "\t('dfs admin fsck /' names their files and what to do)")
	}
	sh.printf("\tPending deletion blocks: %d\n", r.PendingDeletion)
	sh.printf("\tBlocks being re-replicated: %d\n", r.RepairsRunning)
	if b := r.Rebalance; b != nil && b.Running {
		sh.printf("Rebalancing: %s moved, about %d left\n", count(b.Moved, "replica"), b.Left)
	}
	for _, text := range r.apart() {
		sh.printf("WARNING: %s\n", text)
	}
	sh.reportBackup(r.Backup)
	fmt.Fprintln(w, "\n-------------------------------------------------")
	states := []string{"live", "away", "dead"}
	all := !slices.ContainsFunc(states, sh.opts.on)
	for _, state := range states {
		if all || sh.opts.on(state) {
			sh.reportServers(r, state, all)
		}
	}
	return nil
}

// oldBackup is from when on a backup is called old: twice as long as lies between two, where the master makes them.
const (
	oldBackup      = 26 * time.Hour
	oldOwnBackup   = 2 * time.Hour
	backupIsNeeded = "the names of all files are on one disk: set backup_dir for the master, or run 'dfs admin backup' now and then"
)

// reportBackup says how old the master's newest backup is, and warns when that is nothing to rely on.
func (sh *shell) reportBackup(b *client.BackupReport) {
	if b == nil {
		return
	}
	if b.Made.IsZero() {
		sh.printf("Newest backup of the master: none\n")
	} else {
		minutes := int64(max(0, sh.env.now().Sub(b.Made)) / time.Minute)
		sh.printf("Newest backup of the master: %s (%d h %d min ago)\n", b.Made.In(sh.env.zone).Format(time.DateTime), minutes/60, minutes%60)
	}
	if text := backupWarning(b, sh.env.now()); text != "" {
		sh.printf("WARNING: %s\n", text)
	}
}

// backupWarning says why the backups are nothing to rely on; empty: they are.
func backupWarning(b *client.BackupReport, now time.Time) string {
	if b == nil {
		return ""
	}
	old := now.Sub(b.Made) > oldBackup || b.Dir != "" && now.Sub(b.Made) > oldOwnBackup
	switch {
	case b.Failure != "":
		return fmt.Sprintf("the last backup to %s failed: %s", b.Dir, b.Failure)
	case b.Dir == "" && old:
		return backupIsNeeded
	case old && !b.Made.IsZero():
		return fmt.Sprintf("the newest backup is old, although one is to be made in %s every hour", b.Dir)
	case b.Beside:
		return fmt.Sprintf("the backups are on the master's own disk, and go with it: mount another one at %s, best of another machine", b.Dir)
	}
	return ""
}

func (sh *shell) reportServers(r clusterReport, state string, quiet bool) {
	var some []serverReport
	for _, s := range r.Servers {
		if s.State == state {
			some = append(some, s)
		}
	}
	if len(some) == 0 && quiet && state != "live" {
		return
	}
	w := sh.out
	sh.printf("%s datanodes (%d):\n\n", capital(state), len(some))
	for _, s := range some {
		host, _, err := net.SplitHostPort(s.Addr)
		if err != nil {
			host = s.Addr
		}
		sh.printf("Name: %s (%s)\nHostname: %s\nServer: %s\nRack: %s\n", s.Addr, host, host, s.ID, s.Rack)
		bytesLine(w, "Configured Capacity", s.Capacity)
		bytesLine(w, "DFS Used", s.Used)
		bytesLine(w, "Non DFS Used", max(0, s.Capacity-s.Used-s.Free))
		bytesLine(w, "DFS Remaining", s.Free)
		sh.printf("DFS Used%%: %s%%\nDFS Remaining%%: %s%%\n", percent(s.Used, s.Capacity, 2), percent(s.Free, s.Capacity, 2))
		if s.ReadOnly {
			fmt.Fprintln(w, "Read only: yes")
		}
		for _, d := range s.SlowDisks {
			sh.printf("Slow disk: %s takes %.1f s for a small write; %s\n", d.Dir, float64(d.TakesMS)/1000, slowDiskHelp)
		}
		if s.Draining {
			sh.printf("Draining: %s\n", drainState(s, r.Scanned))
		}
		sh.printf("Last contact: %s\n", sh.env.now().Add(-s.HeartbeatAgo).In(sh.env.zone).Format(hadoopDate))
		sh.printf("Num of Blocks: %d\n\n\n", s.Chunks)
	}
}

// apart says which chunkservers do not reach each other, and what to do.
func (r *clusterReport) apart() (texts []string) {
	addr := map[string]string{}
	for _, s := range r.Servers {
		addr[s.ID] = s.Addr
	}
	for _, p := range r.Apart {
		texts = append(texts, fmt.Sprintf("chunkservers %s and %s do not reach each other: see the network and the firewalls between them", addr[p[0]], addr[p[1]]))
	}
	return texts
}

// slowDiskHelp says what to do about a disk that takes much longer than the others.
const slowDiskHelp = "replace it, or see who else uses it"

func bytesLine(w io.Writer, label string, n int64) {
	fmt.Fprintf(w, "%s: %d (%s)\n", label, n, byteDesc(n))
}

// reportJSON is the documented form of `dfs admin report --json`.
func reportJSON(r clusterReport) map[string]any {
	servers := slices.Clone(r.Servers)
	if servers == nil {
		servers = []serverReport{}
	}
	apart := r.Apart
	if apart == nil {
		apart = [][2]string{}
	}
	return map[string]any{
		"apart": apart, "backup": r.Backup, "cluster_id": r.ClusterID, "leader": r.Leader, "safe_mode": r.SafeMode,
		"capacity_bytes": r.Totals.Capacity, "used_bytes": r.Totals.Used, "free_bytes": r.Totals.Free,
		"inodes": r.Totals.Inodes, "chunks": r.Totals.Chunks, "data_bytes": r.Totals.DataBytes,
		"under_replicated": r.UnderReplicated, "missing": r.Missing, "waiting": r.Waiting, "corrupt": r.Corrupt,
		"pending_deletion": r.PendingDeletion, "repairs_running": r.RepairsRunning, "scanned": r.Scanned, "servers": servers, "rebalance": r.Rebalance,
	}
}

func runSafeMode(ctx context.Context, sh *shell, args []string) error {
	if args[0] != "get" {
		return usagef("safemode knows only get")
	}
	r, err := sh.fs.Report(ctx)
	if err != nil {
		return err
	}
	if sh.json {
		sh.printJSON(map[string]bool{"safe_mode": r.SafeMode})
		return nil
	}
	state := "OFF"
	if r.SafeMode {
		state = "ON"
	}
	sh.printf("Safe mode is %s\n", state)
	return nil
}

func runForget(ctx context.Context, sh *shell, args []string) error {
	r, err := sh.fs.Report(ctx)
	if err != nil {
		return err
	}
	_, plan := sh.opts["plan"]
	for _, arg := range args {
		s, err := findServer(r.Servers, arg)
		if err != nil {
			sh.fail(about(arg, err))
			continue
		}
		refusal, err := sh.fs.ForgetServer(ctx, s.ID, plan)
		if err == nil && refusal != "" {
			err = fmt.Errorf("chunkserver %s at %s is not forgotten: %s", s.ID, s.Addr, refusal)
		}
		switch {
		case err != nil:
			sh.fail(about(arg, err))
		case sh.json:
			sh.printJSON(map[string]any{"id": s.ID, "address": s.Addr, "forgotten": !plan})
		case plan:
			sh.printf("Chunkserver %s at %s can be forgotten. To do so, leave out --plan\n", s.ID, s.Addr)
		default:
			sh.printf("Forgot chunkserver %s at %s\n", s.ID, s.Addr)
		}
	}
	return nil
}

// javaFloat prints a float32 as Java does: shortest form, at least one decimal.
func javaFloat(v float32) string {
	s := strconv.FormatFloat(float64(v), 'f', -1, 32)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}

// share prints n of all as HDFS's fsck does.
func share(n, all int64) string {
	if all == 0 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%d (%s %%)", n, javaFloat(float32(n*100)/float32(all)))
}

// fsckOptions are read by hand: HDFS lets them stand before and after the path.
type fsckOptions struct{ files, blocks, locations, listCorrupt bool }

func parseFsck(args []string) (fsckOptions, string, error) {
	var o fsckOptions
	path := ""
	for _, a := range args {
		switch a {
		case "-files":
			o.files = true
		case "-blocks":
			o.blocks = true
		case "-locations":
			o.locations = true
		case "-list-corruptfileblocks":
			o.listCorrupt = true
		default:
			if strings.HasPrefix(a, "-") {
				return o, "", usagef("fsck: Illegal option '%s'", a)
			}
			if path != "" {
				return o, "", usagef("fsck: can only operate on one path at a time '%s'", a)
			}
			path = a
		}
	}
	if path == "" {
		path = "/"
	}
	if o.locations && !o.blocks || o.blocks && !o.files {
		return o, "", usagef("fsck: -locations needs -blocks, and -blocks needs -files")
	}
	return o, path, nil
}

func runFsck(ctx context.Context, sh *shell, args []string) error {
	opts, path, err := parseFsck(args)
	if err != nil {
		return err
	}
	items, err := sh.expand(ctx, path, true)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil || !items[0].exists() {
		sh.note("FileSystem is inaccessible due to:\nFile does not exist: %s\nDFSck exiting.", path)
		return nil
	}
	o := items[0]
	begin := sh.env.now()
	var found []finding
	totals, err := sh.fs.Fsck(ctx, o.path, func(f finding) error {
		found = append(found, f)
		return nil
	})
	if err != nil {
		return about(o.shown, err)
	}
	strange, err := sh.foundData(ctx, o)
	if err != nil {
		return about(o.shown, err)
	}
	healthy := totals.MissingChunks == 0 && totals.CorruptChunks == 0
	verdict := "HEALTHY"
	if !healthy {
		verdict = "CORRUPT"
	}
	switch {
	case sh.json:
		for _, f := range found {
			sh.printJSON(f)
		}
		end := map[string]any{"path": o.shown, "status": verdict, "totals": totals}
		if len(strange) > 0 {
			end["found"] = strange
		}
		sh.printJSON(end)
	case opts.listCorrupt:
		sh.listCorrupt(o, found)
	default:
		from := "(auth:SIMPLE) from /127.0.0.1" // as HDFS has it
		if member := sh.fs.Member(); member != "" {
			from = "(auth:CERTIFICATE) from " + member
		}
		sh.printf("FSCK started by %s %s for path %s at %s\n\n", sh.env.user, from, o.shown, begin.In(sh.env.zone).Format(hadoopDate))
		if opts.files {
			if err := sh.fsckFiles(ctx, o, opts); err != nil {
				return err
			}
		}
		sh.fsckFindings(found)
		for _, dir := range slices.Sorted(maps.Keys(strange)) {
			sh.printf("\n%s: %d chunks that the restored master did not know; remove the directory when nobody needs them\n", dir, strange[dir])
		}
		sh.printf("\nStatus: %s\n", verdict)
		if err := sh.fsckTotals(ctx, totals); err != nil {
			return err
		}
		end := sh.env.now()
		sh.printf("FSCK ended at %s in %d milliseconds\n\n\nThe filesystem under path '%s' is %s\n",
			end.In(sh.env.zone).Format(hadoopDate), end.Sub(begin).Milliseconds(), o.shown, verdict)
	}
	if !healthy {
		return &exitError{exitFailed}
	}
	return nil
}

// foundData returns the directories below the root in which a restored master has put chunks that its backup did not know, and how many.
func (sh *shell) foundData(ctx context.Context, o operand) (map[string]int, error) {
	found := map[string]int{}
	if o.path != "/" {
		return found, nil
	}
	err := sh.fs.ReadDir(ctx, "/", func(i fileInfo) error {
		if i.Mode.IsDir() && strings.HasPrefix(i.Name, "lost+found-") {
			found["/"+i.Name] = 0
		}
		return nil
	})
	for dir := range found {
		if err == nil {
			err = sh.fs.ReadDir(ctx, dir, func(fileInfo) error { found[dir]++; return nil })
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		err = nil // they are root's
	}
	return found, err
}

func (sh *shell) listCorrupt(o operand, found []finding) {
	files := map[string]bool{}
	for _, f := range found {
		if f.Problem == "missing" || f.Problem == "corrupt" {
			sh.printf("%s\t%s\n", f.Chunk, f.Path)
			files[f.Path] = true
		}
	}
	sh.printf("The filesystem under path '%s' has %d CORRUPT files\n", o.shown, len(files))
}

// fsckFindings prints a line per problem, in HDFS's words.
func (sh *shell) fsckFindings(found []finding) {
	for i, f := range found {
		switch f.Problem {
		case "missing":
			sh.printf("\n%s: MISSING chunk %d %s of size %d B\n", f.Path, f.Index, f.Chunk, f.Length)
		case "corrupt":
			sh.printf("\n%s: CORRUPT chunk %d %s: %d of %d replicas are good\n", f.Path, f.Index, f.Chunk, f.Live, f.Want)
		default:
			sh.printf("\n%s:  Under replicated %s. Target Replicas is %d but found %d live replica(s).\n", f.Path, f.Chunk, f.Want, f.Live)
		}
		sh.printLeft(f.Left)
		if i+1 == len(found) || found[i+1].Path != f.Path {
			sh.advise(found[:i+1])
		}
	}
}

// fsckTotals prints the block of totals.
func (sh *shell) fsckTotals(ctx context.Context, t client.FsckTotals) error {
	report, err := sh.fs.Report(ctx)
	if err != nil {
		return err
	}
	w := sh.out
	sh.printf(" Number of data-nodes:\t%d\n Number of racks:\t\t%d\n Total dirs:\t\t\t%d\n Total symlinks:\t\t%d\n\n", t.LiveServers, t.Racks, t.Directories, t.Symlinks)
	sh.printf("Replicated Blocks:\n Total size:\t%d B\n Total files:\t%d\n Total blocks (validated):\t%d", t.Bytes, t.Files, t.Chunks)
	if t.Chunks > 0 {
		sh.printf(" (avg. block size %d B)", t.Bytes/t.Chunks)
	}
	fmt.Fprintln(w)
	if t.MissingFiles > 0 || t.CorruptChunks > 0 {
		sh.printf("  ********************************\n  CORRUPT FILES:\t%d\n", t.MissingFiles)
		if t.MissingChunks > 0 {
			sh.printf("  MISSING BLOCKS:\t%d\n  MISSING SIZE:\t\t%d B\n", t.MissingChunks, t.MissingBytes)
		}
		if t.CorruptChunks > 0 {
			sh.printf("  CORRUPT BLOCKS: \t%d\n", t.CorruptChunks)
		}
		fmt.Fprintln(w, "  ********************************")
	}
	average := float32(0)
	if t.Chunks > 0 {
		average = float32(t.Replicas) / float32(t.Chunks)
	}
	sh.printf(" Minimally replicated blocks:\t%s\n", share(t.MinimallyReplicated, t.Chunks))
	sh.printf(" Over-replicated blocks:\t%s\n", share(t.OverReplicated, t.Chunks))
	sh.printf(" Under-replicated blocks:\t%s\n", share(t.UnderReplicated, t.Chunks))
	sh.printf(" Default replication factor:\t%d\n", t.DefaultReplication)
	sh.printf(" Average block replication:\t%s\n", javaFloat(average))
	sh.printf(" Missing blocks:\t\t%d\n Corrupt blocks:\t\t%d\n", t.MissingChunks, t.CorruptChunks)
	sh.printf(" Missing replicas:\t\t%s\n", share(t.MissingReplicas, t.Replicas+t.MissingReplicas))
	sh.printf(" Blocks queued for replication:\t%d\n", report.RepairsRunning)
	return nil
}

// fsckFiles lists what was checked, as -files, -blocks and -locations do.
func (sh *shell) fsckFiles(ctx context.Context, o operand, opts fsckOptions) error {
	return sh.walk(ctx, o, func(ctx context.Context, item operand) error {
		switch {
		case item.isDir():
			sh.printf("%s <dir>\n", item.shown)
			return nil
		case !item.info.Mode.IsRegular():
			return nil
		}
		chunks, err := sh.fs.Chunks(ctx, item.path)
		if err != nil {
			return err
		}
		state := " OK"
		for _, c := range chunks {
			switch live := validReplicas(c); {
			case live == 0:
				state = "MISSING"
			case live < c.Want && state == " OK":
				state = fmt.Sprintf(" Under replicated %s", c.ID)
			}
		}
		sh.printf("%s %d bytes, replicated: replication=%d, %d block(s): %s\n", item.shown, item.info.Size, item.info.Replication, len(chunks), state)
		if !opts.blocks {
			return nil
		}
		for _, c := range chunks {
			sh.printf("%d. %s_%d len=%d Live_repl=%d", c.Index, c.ID, c.Version, c.Length, validReplicas(c))
			if opts.locations {
				var at []string
				for _, r := range c.Replicas {
					at = append(at, r.Addr)
				}
				sh.printf("  [%s]", strings.Join(at, ", "))
			}
			fmt.Fprintln(sh.out)
		}
		fmt.Fprintln(sh.out)
		return nil
	})
}

func runFileinfo(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		var chunks []chunkInfo
		if o.info.Mode.IsRegular() && !o.info.Inline {
			var err error
			if chunks, err = sh.fs.Chunks(ctx, o.path); err != nil {
				return err
			}
		}
		if sh.json {
			sh.printJSON(sh.fileinfoJSON(o, chunks))
			return nil
		}
		w := sh.out
		sh.printf("%s: %s, %d bytes, inode %d", o.shown, typeText(o.info.Mode), o.info.Size, o.info.Inode)
		switch {
		case !o.info.Mode.IsRegular():
			fmt.Fprintln(w)
			return nil
		case o.info.Inline:
			fmt.Fprintln(w, ", stored in the inode")
			return nil
		}
		sh.printf(", %d chunks of %s, replication %d\n", len(chunks), humanSize(o.info.ChunkSize), o.info.Replication)
		for _, c := range chunks {
			sh.printf("  chunk %d: id %s version %d length %d, %d of %d replicas valid\n", c.Index, c.ID, c.Version, c.Length, validReplicas(c), c.Want)
			t := table{}
			for i, r := range c.Replicas {
				role := ""
				if i == 0 {
					role = "primary"
				}
				t.add("    replica", sh.text(r.Addr), "server "+r.Server, fmt.Sprintf("version %d", r.Version), fmt.Sprintf("length %d", r.Length), strings.ToUpper(r.State), role)
			}
			t.print(w)
		}
		return nil
	})
}

// fileinfoJSON is the documented form of `dfs fileinfo --json`.
func (sh *shell) fileinfoJSON(o operand, chunks []chunkInfo) any {
	type chunkRow struct {
		Index    int64         `json:"index"`
		ID       string        `json:"id"`
		Version  uint64        `json:"version"`
		Length   int64         `json:"length"`
		Want     int           `json:"want"`
		Replicas []replicaInfo `json:"replicas"`
	}
	rows := []chunkRow{}
	for _, c := range chunks {
		rows = append(rows, chunkRow(c))
	}
	return struct {
		infoRow
		Chunks []chunkRow `json:"chunks"`
	}{sh.infoJSON(o), rows}
}
