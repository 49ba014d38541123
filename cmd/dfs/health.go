package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// `dfs admin health`: one line for a monitoring system, judged by what `dfs admin report` prints.

// healthStatus is an exit status as monitoring plugins have it.
type healthStatus int

const (
	healthOK healthStatus = iota
	healthWarning
	healthCritical
	healthUnknown
)

// String returns the word that the line begins with.
func (s healthStatus) String() string {
	return [...]string{healthOK: "OK", healthWarning: "WARNING", healthCritical: "CRITICAL", healthUnknown: "UNKNOWN"}[s]
}

const (
	// healthPatience is for how long a master is asked: less than monitoring systems wait for a
	// plugin.
	healthPatience = 8 * time.Second
	// fullWarning and fullCritical are percentages of the room for data that is taken.
	fullWarning  = 85
	fullCritical = 95
)

// problem is something that is not as it should be.
type problem struct {
	Status string `json:"status"` // "WARNING" or "CRITICAL"
	Text   string `json:"text"`
	level  healthStatus
}

// health is what is made of a report.
type health struct {
	status   healthStatus
	problems []problem // the worst first
	live     int       // chunkservers
	all      int       // chunkservers that the master knows
	short    int64     // chunks that lack replicas
	missing  int64     // chunks that cannot be read
	full     int64     // percent
}

// add notes a problem; those of a kind stay in order.
func (h *health) add(level healthStatus, format string, args ...any) {
	at := len(h.problems)
	for at > 0 && h.problems[at-1].level < level {
		at--
	}
	h.problems = append(h.problems[:at], append([]problem{{level.String(), fmt.Sprintf(format, args...), level}}, h.problems[at:]...)...)
	h.status = max(h.status, level)
}

// judge finds what is wrong with a cluster.
func judge(r *client.ClusterReport, now time.Time) health {
	h := health{all: len(r.Servers), short: r.UnderReplicated, missing: r.Missing + r.Waiting}
	if r.Refuses != "" {
		h.add(healthCritical, "the master takes no changes: %s", r.Refuses)
	}
	if apart := apart(r); len(apart) > 0 {
		h.add(healthWarning, "%s", apart[0])
	}
	if h.missing > 0 {
		h.add(healthCritical, "%s cannot be read ('dfs admin fsck /' names the files)", count(h.missing, "chunk"))
	}
	h.servers(r)
	if room := r.Totals.Used + r.Totals.Free; room > 0 {
		h.full = r.Totals.Used * 100 / room
	}
	switch {
	case h.full >= fullCritical:
		h.add(healthCritical, "nearly full")
	case h.full >= fullWarning:
		h.add(healthWarning, "filling up")
	}
	switch {
	case r.SafeMode:
		h.add(healthWarning, "safe mode: the master has started and waits for chunkservers")
	case !r.RepairsCounted:
		h.add(healthWarning, "the master has started and has not counted the replicas yet")
	case r.UnderReplicated > 0:
		h.add(healthWarning, "replicas are missing")
	}
	if r.OneRack > 0 {
		h.add(healthWarning, "%s with all replicas in one rack", count(r.OneRack, "chunk"))
	}
	if r.Corrupt > 0 {
		h.add(healthWarning, "%s with corrupt replicas", count(r.Corrupt, "chunk"))
	}
	if text := backupWarning(r.Backup, now); text != "" {
		h.add(healthWarning, "%s", text)
	}
	if text := anyGroup(r); text != "" {
		h.add(healthWarning, "%s", text)
	}
	return h
}

// masters looks at the masters, where there are several.
func (h *health) masters(all []client.MasterInfo) {
	var away, behind, full, differ []string
	for _, m := range all {
		if m.Differs {
			differ = append(differ, m.Name+" "+m.Addr)
		}
		if m.Full {
			full = append(full, m.Name+" "+m.Addr)
		}
		switch {
		case m.Leads:
		case m.Silent < 0 || m.Silent > masterSilent:
			away = append(away, m.Name+" "+m.Addr)
		case m.Behind > masterBehind || !m.Votes && len(all) == 3:
			behind = append(behind, m.Name+" "+m.Addr)
		}
	}
	if len(away) > 0 {
		h.add(healthWarning, "%d of %d masters away (%s): should another one fail, nothing can be changed", len(away), len(all), some(away))
	}
	if len(behind) > 0 {
		h.add(healthWarning, "%s not up to date yet (%s): until then all others are needed", count(int64(len(behind)), "master"), some(behind))
	}
	if len(full) > 0 {
		h.add(healthWarning, "%s with a nearly full disk (%s): one whose disk is full stops", count(int64(len(full)), "master"), some(full))
	}
	if len(differ) > 0 {
		h.add(healthCritical, "masters with different states (%s): a restart checks what each has on its disk, and when two agree the third copies theirs. If this stays, remove the one that does not lead, and join it anew", some(differ))
	}
	for _, m := range all {
		if text := onlyKnown(m); text != "" && len(all) > 1 {
			h.add(healthWarning, "%s", text)
		}
	}
	if len(all) > 3 {
		h.add(healthWarning, "there is a fourth master, which has no vote: give it that of another one ('dfs admin masters replace')")
	}
	if len(all) == 2 {
		h.add(healthWarning, "there are two masters, of which one is needed: join a third ('dfs admin token master'), or remove one ('dfs admin masters remove')")
	}
}

// anyGroup names the clients whose groups nobody has decided about, and how that is done.
func anyGroup(r *client.ClusterReport) string {
	if len(r.AnyGroup) == 0 {
		return ""
	}
	var names []string
	for _, c := range r.AnyGroup {
		names = append(names, c.Name)
	}
	first := r.AnyGroup[0]
	return fmt.Sprintf("%s for some users may use the files of every group (%s): 'dfs admin token client %s --uids %d-%d', and 'dfs login' there, limits one to its users' groups (or others, by --gids)",
		count(int64(len(names)), "client"), some(names), first.Name, first.Users.First, first.Users.Last)
}

// servers looks at the chunkservers, and whether there are enough for new data.
func (h *health) servers(r *client.ClusterReport) {
	var slow []string
	troubled := map[string][]string{} // addresses by what is wrong
	for _, s := range r.Servers {
		if s.State != "live" {
			troubled[s.State] = append(troubled[s.State], s.Addr)
			continue
		}
		h.live++
		if s.FailedDisks > 0 {
			troubled["with failed disks"] = append(troubled["with failed disks"], s.Addr)
		}
		for _, d := range slowDisks(r, s.Server) {
			slow = append(slow, s.Addr+" "+d.Dir)
		}
		if s.ReadOnly {
			troubled["full"] = append(troubled["full"], s.Addr)
		}
	}
	for _, what := range []string{"dead", "away", "with failed disks", "full"} {
		if at := troubled[what]; len(at) > 0 {
			h.add(healthWarning, "%s %s (%s)", count(int64(len(at)), "chunkserver"), what, some(at))
		}
	}
	if len(slow) > 0 {
		h.add(healthWarning, "%s (%s): %s", count(int64(len(slow)), "slow disk"), some(slow), slowDiskHelp)
	}
	if text := refusesData(r); text != "" {
		h.add(healthCritical, "%s", text)
	} else if takers := takers(r); takers < dfs.DefaultReplication {
		h.add(healthWarning, "new files get %s, not %d: there are too few chunkservers", count(int64(takers), "replica"), dfs.DefaultReplication)
	}
}

// takers returns how many chunkservers take new data.
func takers(r *client.ClusterReport) (n int) {
	for _, s := range r.Servers {
		if s.State == "live" && !s.ReadOnly && !s.Draining {
			n++
		}
	}
	return n
}

// refusesData says why new files with the usual number of replicas are refused; empty: they are
// not.
func refusesData(r *client.ClusterReport) string {
	need := dfs.MinReplicas(dfs.DefaultReplication, r.MinReplicas)
	if takers(r) >= need {
		return ""
	}
	return fmt.Sprintf("new data is refused: %s can take it, and it takes %d", count(int64(takers(r)), "chunkserver"), need)
}

// some names a few of many.
func some(names []string) string {
	const most = 3
	if len(names) > most {
		return strings.Join(names[:most], ", ") + ", …"
	}
	return strings.Join(names, ", ")
}

// count prints a number of things.
func count(n int64, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// String returns the line: the status, what is wrong, how the cluster stands, and the same as
// performance data.
func (h health) String() string {
	var b strings.Builder
	b.WriteString(h.status.String() + ": ")
	for _, p := range h.problems {
		b.WriteString(strings.ReplaceAll(firstLine(p.Text), "|", "/") + "; ")
	}
	fmt.Fprintf(&b, "%d of %s, %s short, %d %% full", h.live, count(int64(h.all), "chunkserver"), count(h.short, "chunk"), h.full)
	fmt.Fprintf(&b, " | chunkservers=%d short=%d missing=%d full=%d%%;%d;%d", h.live, h.short, h.missing, h.full, fullWarning, fullCritical)
	return b.String()
}

func runHealth(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	r, err := sh.fs.ClusterReport(ctx)
	if err != nil {
		return sh.healthUnknown(err)
	}
	h := judge(r, sh.env.now())
	masters, err := sh.fs.ListMasters(ctx)
	if err != nil && !errors.Is(err, client.ErrUnsupported) { // one of an earlier release is alone
		return sh.healthUnknown(err)
	}
	h.masters(masters)
	if sh.json {
		problems := h.problems
		if problems == nil {
			problems = []problem{}
		}
		sh.printJSON(map[string]any{
			"status": h.status.String(), "problems": problems, "chunkservers": h.all, "live": h.live, "short": h.short, "missing": h.missing, "full_percent": h.full,
		})
	} else {
		sh.printf("%s\n", h.String())
	}
	return h.status.exit()
}

// exit ends the command with the status.
func (s healthStatus) exit() error {
	if s == healthOK {
		return nil
	}
	return &exitError{int(s)}
}

// healthUnknown says that no master answers.
func (sh *shell) healthUnknown(err error) error {
	text := firstLine(describe(err))
	if sh.json {
		sh.printJSON(map[string]any{"status": healthUnknown.String(), "problems": []problem{{Status: healthUnknown.String(), Text: text}}})
	} else {
		sh.printf("%s: %s\n", healthUnknown, strings.ReplaceAll(text, "|", "/"))
	}
	return healthUnknown.exit()
}
