// Package health evaluates the leader's cluster report. It lists the problems, their severity, and
// the commands that help to fix them. `dfs admin health`, the web page and the leader's metrics all
// show its results. It makes no calls and holds no state.
package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/wording"
)

// Status is a severity. Its value is the exit status of a monitoring plugin.
type Status int

// The statuses, from best to worst.
const (
	OK       Status = iota
	Warning         // needs attention
	Critical        // data cannot be read or written
	Unknown         // no master answers
)

// String returns the status name that monitoring systems use.
func (s Status) String() string {
	return [...]string{OK: "OK", Warning: "WARNING", Critical: "CRITICAL", Unknown: "UNKNOWN"}[s]
}

// MarshalText returns what String does.
func (s Status) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// The percentages of used space at which the cluster counts as too full.
const (
	FullWarning  = 85
	FullCritical = 95
)

// Problem is one finding of a health check.
type Problem struct {
	Status Status `json:"status"`
	// Finding is the name of its row in Findings; "" if no master answers.
	Finding string `json:"finding,omitempty"`
	// Text is the one-line form: What, and possibly a hint.
	Text string `json:"text"`
	// What describes the problem. Advice has the remedy.
	What   string `json:"-"`
	Advice []Step `json:"advice,omitempty"`

	extent int64 // see Verdict.Extent
}

// Step is a piece of advice.
type Step struct {
	Text    string `json:"text"`              // whole sentences
	Command string `json:"command,omitempty"` // quoted for a shell; empty if there is no command to run
}

// Verdict is the result of evaluating a report.
type Verdict struct {
	Status   Status
	Problems []Problem // the worst first
	Live     int       // live chunkservers
	All      int       // chunkservers that the master knows
	Short    int64     // under-replicated chunks
	Missing  int64     // chunks that cannot be read
	Full     int64     // percent
	// Uncounted is set if the leader has just started, so that Short and Missing are not known yet.
	Uncounted bool
	// Note is information that is not a problem.
	Note string
	// Survives puts Margin into words. Both are empty if it is unknown, or chunks are unreadable.
	Margin   *client.Margin
	Survives string
	Assumes  string // what that promise takes for granted, if anything
}

// add records a problem, after the others of the same status. extent must be positive. The one-line
// form is what followed by hint.
func (v *Verdict) add(f finding, extent int64, what, hint string, advice ...Step) {
	row := Findings()[f]
	v.insert(Problem{Status: row.Status, Finding: row.Name, Text: what + hint, What: what, Advice: advice, extent: extent})
}

func (v *Verdict) insert(p Problem) {
	at := len(v.Problems)
	for at > 0 && v.Problems[at-1].Status < p.Status {
		at--
	}
	v.Problems = slices.Insert(v.Problems, at, p)
	v.Status = max(v.Status, p.Status)
}

// Extent returns 0 unless the cluster has a finding. Otherwise it returns how many chunks, servers
// or other things that concerns, or the percentage of a cluster that is too full.
func (v Verdict) Extent(finding string) (n int64) {
	for _, p := range v.Problems {
		if p.Finding == finding {
			n += p.extent
		}
	}
	return n
}

// Without returns the verdict as if the cluster did not have the named findings.
func (v Verdict) Without(findings []string) Verdict {
	all := v.Problems
	v.Status, v.Problems = OK, nil
	for _, p := range all {
		if !slices.Contains(findings, p.Finding) {
			v.insert(p)
		}
	}
	return v
}

// note adds information that is not a problem.
func (v *Verdict) note(text string) {
	if v.Note != "" {
		v.Note += "; "
	}
	v.Note += text
}

// Judge evaluates a cluster. masters is empty if the cluster runs a release that does not list
// them.
func Judge(r *client.ClusterReport, masters []client.MasterInfo, now time.Time) Verdict {
	v := Verdict{All: len(r.Servers), Short: r.UnderReplicated, Missing: r.Missing + r.Waiting, Full: Full(r.Totals.Used, r.Totals.Free)}
	v.Uncounted = r.SafeMode || !r.RepairsCounted
	if r.Refuses != "" {
		v.add(leaderFull, 1, "the master refuses changes: "+r.Refuses, "", masterSpaceAdvice(r.Leader))
	}
	if r.ManualSafeMode {
		v.add(manualSafeMode, 1, "safe mode: an administrator has made the cluster refuse changes", "",
			Step{"Leave safe mode when the maintenance is over.", "dfs admin safemode leave"})
	}
	v.partitions(r)
	if v.Missing > 0 {
		v.addDamage(r, chunksUnreadable, v.Missing, wording.Count(v.Missing, "chunk")+" cannot be read", " ('dfs admin fsck /' lists the files)",
			Step{"List the affected files, and the chunkservers to restart.", "dfs admin fsck /"},
			Step{"If their data will never return, see what accepting the loss would do.", "dfs admin revert --plan /"})
	}
	v.losses(r.FilesWithLosses)
	v.servers(r, now)
	v.capacity(r)
	v.classes(r)
	v.quotas(r)
	v.snapshots(r)
	v.history(r)
	v.mirrors(r.Mirrors)
	v.clocks(r)
	v.expiry(r)
	v.policies(r)
	v.metadata(r)
	v.replicas(r)
	v.stripes(r)
	v.domains(r)
	if p, ok := Backups(r, now); ok {
		v.insert(p)
	}
	v.accessRecord(r)
	v.anyGroup(r)
	v.masters(masters)
	v.auditLogs(masters)
	v.encryption(r, masters)
	v.refusedPrograms(r)
	v.upgrade(r, masters)
	return v
}

// Unanswered returns the verdict for when none of the given masters answers. why describes the
// failure.
func Unanswered(why string, masters []string) Verdict {
	var v Verdict
	v.insert(Problem{Status: Unknown, Text: why, What: why, Advice: []Step{SeeMasters(masters)}})
	return v
}

// SeeMasters returns the advice for when none of the given masters answers.
func SeeMasters(masters []string) Step {
	const why = "If no master answers, start the masters that are down. With three masters, a quorum of two must be running and able to reach each other."
	step := Step{why + " Check the service on each master's machine.", "systemctl status dfs-master"}
	if len(masters) > 0 {
		return orLocal(masters[0], step, why)
	}
	return step
}

// Full returns the used percentage of the space that is available for data.
func Full(usedBytes, freeBytes int64) int64 {
	if usable := usedBytes + freeBytes; usable > 0 {
		return usedBytes * 100 / usable
	}
	return 0
}

// losses warns of files that are usable, but have lost writes.
func (v *Verdict) losses(files int64) {
	if files > 0 {
		v.add(writesLost, files, wording.Count(files, "file")+" lost writes in a power failure or a revert", " ('dfs admin losses' lists the files)",
			Step{"Such a file is shorter, or has holes or earlier bytes. List the files, and write them again or check them.", "dfs admin losses"},
			Step{"A file leaves the list when it is replaced or deleted. Acknowledge the others.", "dfs admin losses --clear"})
	}
}

// capacity checks how full the cluster is.
func (v *Verdict) capacity(r *client.ClusterReport) {
	advice := []Step{{"Find out what uses the space, and delete files that you do not need.", "dfs du -h /"}, addServer("Or add a chunkserver")}
	if r.Snapshots != nil && r.Snapshots.Snapshots > 0 {
		advice = slices.Insert(advice, 1, Step{"Snapshots keep the data of deleted files. List them, and delete one that you do not need. Check that space returns before you delete more.", "dfs snapshot ls"})
	}
	switch {
	case v.Full >= FullCritical:
		v.add(clusterNearlyFull, v.Full, "the cluster is nearly full", "", advice...)
	case v.Full >= FullWarning:
		v.add(clusterFillingUp, v.Full, "the cluster is filling up", "", advice...)
	}
}

// replicas checks the number, placement and integrity of replicas.
func (v *Verdict) replicas(r *client.ClusterReport) {
	switch {
	case r.SafeMode:
		v.add(safeMode, 1, "safe mode: the master has just started and is waiting for chunkservers", "",
			Step{"Safe mode ends automatically, usually within 30 seconds. Check which chunkservers have not reconnected.", "dfs admin servers"})
	case !r.RepairsCounted:
		v.add(uncounted, 1, "the master has just started and has not counted the replicas yet", "", Step{Text: "No action is needed."})
	case r.UnderReplicated > 0:
		what := "chunks are under-replicated"
		if n := r.Coding.Degraded; n > 0 {
			what += fmt.Sprintf(" (%d of them erasure-coded)", n)
		}
		v.add(underReplicated, r.UnderReplicated, what, "", Step{
			"The cluster repairs them automatically if enough chunkservers have free space. List the affected files.", "dfs admin fsck /",
		})
	}
	if r.OneRack > 0 {
		what := wording.Count(r.OneRack, "chunk") + " with all replicas in one rack"
		if r.Coding.Chunks > 0 {
			what += ", or too many fragments"
		}
		v.add(inOneRack, r.OneRack, what, "",
			Step{"The cluster moves replicas to other racks automatically. If the number does not fall, check that those racks have a live chunkserver with free space.", "dfs admin servers"},
			listMisplaced())
	}
	if r.Corrupt > 0 {
		v.addDamage(r, chunksCorrupt, r.Corrupt, wording.Count(r.Corrupt, "chunk")+" with corrupt replicas", "",
			Step{
				"The cluster repairs them from good replicas. Replace any disk that corrupts data a second time. List the affected files.",
				"dfs admin fsck /",
			})
	}
}

// anyGroup warns of clients that are limited to some users but not to any groups, and advises how
// to limit them.
func (v *Verdict) anyGroup(r *client.ClusterReport) {
	if len(r.AnyGroup) == 0 {
		return
	}
	var names []string
	for _, c := range r.AnyGroup {
		names = append(names, c.Name)
	}
	first := r.AnyGroup[0]
	users := first.Users // a new token replaces all of the client's limits, so repeat them
	token := command("dfs admin token client", first.Name, "--uids", fmt.Sprintf("%d-%d", users.First, users.Last))
	if users.ReadOnly {
		token += " --read-only"
	}
	if users.Path != "" {
		token = command(token, "--path", users.Path)
	}
	if users.Gateway {
		token += " --gateway"
	}
	v.add(groupsUnlimited, int64(len(names)), fmt.Sprintf("%s restricted by user but not by group (%s)", wording.Count(len(names), "client"), abbreviate(names)),
		fmt.Sprintf(": to restrict a client to its users' groups (or to others, with --gids), run '%s' and then 'dfs login' on the client", token),
		Step{"Such a client can access the files of any group. " +
			"To restrict it to its users' groups (or to others, with --gids), run this command, and then run its output on the client.", token})
}

// Summary returns a short description of the cluster's state.
func (v Verdict) Summary() string {
	short := wording.Count(v.Short, "chunk") + " under-replicated"
	if v.Uncounted {
		short = "replicas not counted yet"
	}
	return fmt.Sprintf("%d of %s, %s, %d %% full", v.Live, wording.Count(v.All, "chunkserver"), short, v.Full)
}

// String returns the line for a monitoring system: the status, the problems, the summary, and the
// summary's numbers as performance data.
func (v Verdict) String() string {
	var b strings.Builder
	b.WriteString(v.Status.String() + ": ")
	for _, p := range v.Problems {
		line, _, _ := strings.Cut(p.Text, "\n")
		b.WriteString(strings.ReplaceAll(line, "|", "/") + "; ")
	}
	if v.Note != "" {
		b.WriteString(v.Note + "; ")
	}
	counts := fmt.Sprintf("short=%d missing=%d", v.Short, v.Missing)
	if v.Uncounted && v.Short+v.Missing == 0 {
		counts = "short=U missing=U" // unknown, in the format of monitoring plugins
	}
	b.WriteString(v.Summary())
	if v.Survives != "" {
		b.WriteString("; " + v.Survives)
	}
	if v.Assumes != "" {
		b.WriteString(" (" + v.Assumes + ")")
	}
	fmt.Fprintf(&b, " | chunkservers=%d %s full=%d%%;%d;%d", v.Live, counts, v.Full, FullWarning, FullCritical)
	return b.String()
}
