package health

import (
	"fmt"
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
		return fmt.Sprintf("catching up, %d changes behind", m.Behind), false
	case !m.Votes:
		return "up to date, not voting", false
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
		const start = "If another master fails, the cluster loses its quorum. Restart the master that is away"
		v.add(mastersAway, int64(len(away)), fmt.Sprintf("%d of %d masters away (%s)", len(away), len(all), abbreviateMasters(away)),
			": if another master fails, the cluster loses its quorum",
			orLocal(away[0].Addr, Step{start + "; run this on its machine.", restart}, start+"."),
			Step{"If the master is permanently lost, add a new one, and then run 'dfs admin masters replace' to give it the old master's vote.", "dfs admin token master"})
	}
	if len(lagging) > 0 {
		v.add(mastersLagging, int64(len(lagging)), fmt.Sprintf("%s still catching up (%s)", wording.Count(len(lagging), "master"), abbreviateMasters(lagging)),
			": until then, the quorum needs all other masters",
			Step{"The master catches up automatically. Do not stop another master until it is up to date.", list})
	}
	if len(full) > 0 {
		v.add(mastersFull, int64(len(full)), fmt.Sprintf("%s with a nearly full disk (%s)", wording.Count(len(full), "master"), abbreviateMasters(full)),
			": a master stops when its disk is full", masterSpaceAdvice(full[0].Addr))
	}
	if len(differ) == 1 { // the leader names one master only if the other two agree
		const only = "Restart only this master, which then copies the metadata of the other two"
		v.add(mastersDiffer, 1, fmt.Sprintf("the metadata of one master has diverged (%s)", abbreviateMasters(differ)),
			": the other two agree, and it copies their metadata when it restarts",
			orLocal(differ[0].Addr, Step{only + "; run this on its machine.", restart}, only+"."))
	}
	if len(differ) > 1 {
		const each = "Restart the masters one at a time. When two agree, the third copies their metadata. " +
			"If the problem persists, remove the follower that differs, and join it again."
		v.add(mastersDiffer, int64(len(differ)), fmt.Sprintf("the metadata differs between masters (%s)", abbreviateMasters(differ)),
			": restart them one at a time, so that each verifies its disk; when two agree, the third copies their metadata. "+
				"If the problem persists, remove the follower that differs, and join it again",
			orLocal(differ[0].Addr, Step{each, restart}, each))
	}
	for _, m := range all {
		if m.Impaired != "" {
			v.add(mastersImpaired, 1, fmt.Sprintf("master %s %s is slow or cut off: %s", m.Name, m.Addr, m.Impaired), "",
				Step{"Check its disk, its network and its firewall. Do not stop another master until it has recovered.", list})
		}
	}
	if len(all) > 3 {
		v.add(evenMasters, int64(len(all)), "the cluster has a fourth master, which does not vote", ": use it to replace another master ('dfs admin masters replace')",
			Step{"Choose the master to remove, and run 'dfs admin masters replace' to give its vote to the fourth.", list})
	}
	if len(all) == 1 && all[0].Last {
		v.note("only one master is left ('dfs admin token master --joins 2' adds two)")
	}
	if len(all) == 2 {
		v.add(evenMasters, 2, "the cluster has two masters, but only one of them votes", ": add a third ('dfs admin token master'), or remove one ('dfs admin masters remove')",
			Step{"Add a third master: run this command, and then run its output on the new machine.", "dfs admin token master"})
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
	const text = "A master needs 512 MiB of free space, and stops when its disk is full. Free up space on its disk, or inodes if 'df -i' shows few."
	return orLocal(addr, Step{text, "df -h /var/lib/dfs/master"}, text)
}

// MasterLog returns the advice to read the log of the master at addr.
func MasterLog(addr, text string) Step {
	return orLocal(addr, Step{text, "journalctl -u dfs-master -n 50"}, text)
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
	take := Step{"Create a backup now, and store it on another machine.", "dfs admin backup " + now.UTC().Format("dfs-2006-01-02.backup")}
	log := MasterLog(r.Leader, "Check the leader's log.")
	old := now.Sub(b.Made) > oldBackup || b.Dir != "" && now.Sub(b.Made) > oldOwnBackup
	switch {
	case b.Failure != "":
		v.add(backupFailed, 1, fmt.Sprintf("the last backup to %s failed: %s", b.Dir, b.Failure), "",
			Step{"Make sure that the leader can write to that directory.", command("df -h", b.Dir)}, take)
	case b.Dir == "" && old:
		v.add(noBackup, 1, "the metadata has no recent backup", ": set backup_dir for the master, or run 'dfs admin backup' regularly",
			Step{"Set backup_dir in the master's configuration to get hourly backups. " + take.Text, take.Command})
	case old && !b.Made.IsZero():
		v.add(backupOverdue, 1, fmt.Sprintf("the hourly backup to %s is overdue", b.Dir), "", log, take)
	case b.Unencrypted > 0:
		v.add(backupsUnencrypted, b.Unencrypted, "backup_recipients is set, but earlier backups in "+b.Dir+" are not encrypted", "",
			Step{"Test the private key on a new backup. Then move or delete the files that end in .backup, on every master.", command("ls -l", b.Dir)})
	case b.Beside:
		v.add(backupBeside, 1, "the backups are on the same disk as the master's metadata", fmt.Sprintf(": mount another disk at %s, preferably from another machine", b.Dir),
			Step{"Mount another disk at " + b.Dir + ", preferably from another machine. Alternatively, create a backup every day and store it elsewhere.", take.Command})
	default:
		return Problem{}, false
	}
	return v.Problems[0], true
}

// accessRecord reports what a restore would not know about revocations and keys.
func (v *Verdict) accessRecord(r *client.ClusterReport) {
	if r.Backup != nil && r.Backup.AccessFailure != "" {
		v.add(accessUnrecorded, 1, r.Backup.AccessFailure, "",
			Step{"Make sure that the chunkservers run, and can write to their disks. Until then, only a new backup has these changes.", "dfs admin servers"})
	}
}
