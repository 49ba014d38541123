package health

import (
	"fmt"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/wording"
)

const (
	// masterAwayAfter is how long a master may be silent before it counts as away.
	masterAwayAfter = 3 * time.Second
	// maxMasterLag is how many changes a master may lack and still count as up to date. Some lag is
	// normal, because the leader sends changes continuously.
	maxMasterLag = 250
)

// MasterState describes a master's state, and reports whether that state is healthy.
func MasterState(m client.MasterInfo) (state string, healthy bool) {
	switch {
	case m.Leads:
		return "leads", true
	case m.Silent < 0:
		return "away", false
	case MasterAway(m):
		return fmt.Sprintf("away for %v", m.Silent.Round(time.Second)), false
	case m.Behind > maxMasterLag:
		return fmt.Sprintf("copies, %d changes behind", m.Behind), false
	case !m.Votes:
		return "up to date, without a vote", false
	}
	return "follows", true
}

// MasterAway reports whether the leader cannot reach a master.
func MasterAway(m client.MasterInfo) bool {
	return !m.Leads && (m.Silent < 0 || m.Silent > masterAwayAfter)
}

// masters checks the group of masters.
func (v *Verdict) masters(all []client.MasterInfo) {
	var away, lagging, full, differ []client.MasterInfo
	for _, m := range all {
		if m.Differs {
			differ = append(differ, m)
		}
		if m.Full {
			full = append(full, m)
		}
		switch _, healthy := MasterState(m); {
		case healthy:
		case MasterAway(m):
			away = append(away, m)
		case m.Behind > maxMasterLag || len(all) == 3: // with two or four masters, one is expected to have no vote
			lagging = append(lagging, m)
		}
	}
	const list, restart = "dfs admin masters", "systemctl restart dfs-master"
	if len(away) > 0 {
		const start = "Should another one fail, nothing can be changed. Start it again"
		v.add(Warning, fmt.Sprintf("%d of %d masters away (%s)", len(away), len(all), abbreviateMasters(away)),
			": should another one fail, nothing can be changed",
			orLocal(away[0].Addr, Step{start + ", on its machine.", restart}, start+"."),
			Step{"If it is lost, have a new one join, and give it the old one's vote by 'dfs admin masters replace'.", "dfs admin token master"})
	}
	if len(lagging) > 0 {
		v.add(Warning, fmt.Sprintf("%s not up to date yet (%s)", wording.Count(len(lagging), "master"), abbreviateMasters(lagging)),
			": until then all others are needed",
			Step{"It catches up by itself. Stop no other master until it follows.", list})
	}
	if len(full) > 0 {
		v.add(Warning, fmt.Sprintf("%s with a nearly full disk (%s)", wording.Count(len(full), "master"), abbreviateMasters(full)),
			": one whose disk is full stops", masterSpaceAdvice(full[0].Addr))
	}
	if len(differ) > 0 {
		const each = "Restart them, one after the other: when two agree the third copies theirs. If this stays, remove the one that does not lead, and join it anew."
		v.add(Critical, fmt.Sprintf("masters with different states (%s)", abbreviateMasters(differ)),
			": a restart checks what each has on its disk, and when two agree the third copies theirs. If this stays, remove the one that does not lead, and join it anew",
			orLocal(differ[0].Addr, Step{each, restart}, each))
	}
	for _, m := range all {
		if len(m.Only) > 0 && len(all) > 1 {
			v.add(Warning, onlyKnown(m, abbreviate(m.Only)), onlyKnownHint, Step{"Upgrade dfs there, and restart them. This names them all.", list})
		}
	}
	if len(all) > 3 {
		v.add(Warning, "there is a fourth master, which has no vote", ": give it that of another one ('dfs admin masters replace')",
			Step{"Choose the one that is to go, and give the fourth its vote by 'dfs admin masters replace'.", list})
	}
	if len(all) == 1 && all[0].Last {
		v.Note = "only one master is left ('dfs admin token master --joins 2' adds two)"
	}
	if len(all) == 2 {
		v.add(Warning, "there are two masters, of which one is needed", ": join a third ('dfs admin token master'), or remove one ('dfs admin masters remove')",
			Step{"Have a third one join: type on its machine what this prints.", "dfs admin token master"})
	}
}

// abbreviateMasters lists the names and addresses of the first few masters.
func abbreviateMasters(all []client.MasterInfo) string {
	var names []string
	for _, m := range all {
		names = append(names, m.Name+" "+m.Addr)
	}
	return abbreviate(names)
}

// masterSpaceAdvice returns the advice for the master at addr, whose disk is nearly full.
func masterSpaceAdvice(addr string) Step {
	const text = "A master needs 512 MiB free, and stops when its disk is full. Make room there."
	return orLocal(addr, Step{text, "df -h /var/lib/dfs/master"}, text)
}

// MasterLog returns the advice to read the log of the master at addr.
func MasterLog(addr, text string) Step {
	return orLocal(addr, Step{text, "journalctl -u dfs-master -n 50"}, text)
}

const onlyKnownHint = ": upgrade dfs there, and restart them"

// OnlyKnown returns a warning that lists the programs that know no master other than m, or "" if
// there are none.
func OnlyKnown(m client.MasterInfo) string {
	if len(m.Only) == 0 {
		return ""
	}
	return onlyKnown(m, strings.Join(m.Only, ", ")) + onlyKnownHint
}

func onlyKnown(m client.MasterInfo, who string) string {
	return fmt.Sprintf("programs of an earlier build know no master but %s %s, and wait while another one leads (%s)", m.Name, m.Addr, who)
}

// The ages at which a backup counts as old. oldOwnBackup applies if the master makes the backups
// itself, and is twice their interval.
const (
	oldBackup    = 26 * time.Hour
	oldOwnBackup = 2 * time.Hour
)

// Backups returns the problem, if any, that makes the masters' backups unreliable.
func Backups(r *client.ClusterReport, now time.Time) (_ Problem, found bool) {
	b := r.Backup
	if b == nil {
		return Problem{}, false
	}
	var v Verdict
	take := Step{"Take one now, and keep it on another machine.", "dfs admin backup " + now.UTC().Format("dfs-2006-01-02.backup")}
	log := MasterLog(r.Leader, "See what the leading master's log says.")
	old := now.Sub(b.Made) > oldBackup || b.Dir != "" && now.Sub(b.Made) > oldOwnBackup
	switch {
	case b.Failure != "":
		v.add(Warning, fmt.Sprintf("the last backup to %s failed: %s", b.Dir, b.Failure), "",
			Step{"See to it that the leading master can write there.", command("df -h", b.Dir)}, take)
	case b.Dir == "" && old:
		v.add(Warning, "the names of all files are on one disk", ": set backup_dir for the master, or run 'dfs admin backup' now and then",
			Step{"With backup_dir in its configuration the master makes a backup every hour. " + take.Text, take.Command})
	case old && !b.Made.IsZero():
		v.add(Warning, fmt.Sprintf("the newest backup is old, although one is to be made in %s every hour", b.Dir), "", log, take)
	case b.Beside:
		v.add(Warning, "the backups are on the master's own disk, and go with it", fmt.Sprintf(": mount another one at %s, best of another machine", b.Dir),
			Step{"Mount another disk at " + b.Dir + ", best of another machine. Or take one every day, and keep it elsewhere.", take.Command})
	default:
		return Problem{}, false
	}
	return v.Problems[0], true
}
