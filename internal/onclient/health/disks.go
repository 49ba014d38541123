package health

import (
	"cmp"
	"fmt"
	"slices"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// AbsentDiskHint says what to do about the result of AbsentDisks.
const AbsentDiskHint = "Such a disk may still have the data. Try to bring it back before you revert or remove a file."

// AbsentDisks describes the disks of a chunkserver that have failed or may not be mounted.
func AbsentDisks(r *client.ClusterReport, s client.ServerReport) (texts []string) {
	for _, d := range r.Disks[s.Server] {
		if d.Fault == dfs.DiskMissing {
			texts = append(texts, fmt.Sprintf("the disk %s of %s is not mounted", d.Dir, s.Addr))
		} else if d.Failed {
			texts = append(texts, fmt.Sprintf("the disk %s of %s has failed", d.Dir, s.Addr))
		} else if d.Unmounted {
			texts = append(texts, fmt.Sprintf("the disk %s of %s may not be mounted", d.Dir, s.Addr))
		}
	}
	return texts
}

// addDamage is add for data that an absent disk may have. An unmounted disk is no finding by
// itself, because a directory that was added or emptied on purpose looks the same.
func (v *Verdict) addDamage(r *client.ClusterReport, f finding, extent int64, what, hint string, advice ...Step) {
	var disks []string
	for _, s := range r.Servers {
		disks = append(disks, AbsentDisks(r, s)...)
	}
	if len(disks) > 0 {
		what, advice = what+", and "+abbreviate(disks), append([]Step{{Text: AbsentDiskHint}}, advice...)
		if f == chunksUnreadable {
			hint += "; if a disk will not return, 'dfs admin revert FILE' ends the wait for it"
			advice = append(advice, Step{Text: "If a disk will not return, revert each file that was being written by its name. For other files, replace the disk first."})
		}
	}
	v.add(f, extent, what, hint, advice...)
}

// scrubs checks that the scrubbers of the given chunkservers keep up.
func (v *Verdict) scrubs(r *client.ClusterReport, servers []client.ServerReport) {
	var late []string
	for _, s := range servers {
		for _, d := range r.Disks[s.Server] {
			if d.ScrubOverdue && s.State == "live" {
				late = append(late, s.Addr+" "+d.Dir)
			}
		}
	}
	if len(late) > 0 {
		v.add(scrubsOverdue, int64(len(late)), fmt.Sprintf("scrub overdue on %s (%s)", wording.Count(len(late), "disk"), abbreviate(late)), "",
			Step{
				"Corruption there stays unnoticed for longer. After a long downtime, wait for the round to end. " +
					"Otherwise raise scrub_rate on the disk's machine, or scrub_interval if the disk is always busy.",
				"dfs config show chunkserver",
			})
	}
}

// DiskState returns "ok", "unknown", "slow", or a disk's fault.
func DiskState(r *client.ClusterReport, s client.ServerReport, d client.DiskReport) string {
	switch {
	case d.Failed || d.Fault != "":
		return string(cmp.Or(d.Fault, dfs.DiskBroken))
	case s.State != "live":
		return "unknown"
	case slices.ContainsFunc(SlowDisks(r, s.Server), func(slow client.SlowDisk) bool { return slow.Dir == d.Dir }):
		return "slow"
	}
	return "ok"
}

// failedDisks names the failed disks of the given chunkservers, with advice for each kind of fault.
func (v *Verdict) failedDisks(r *client.ClusterReport, servers []client.ServerReport) {
	var names []string
	advice, advised, count := []Step{{"List the disks, and the reason for each fault.", "dfs admin disks"}}, map[client.DiskFault]bool{}, 0
	for _, s := range servers {
		if s.State != "live" || s.Refusal != "" || s.FailedDisks == 0 {
			continue
		}
		count++
		disks := slices.DeleteFunc(slices.Clone(r.Disks[s.Server]), func(d client.DiskReport) bool { return !d.Failed })
		if len(disks) == 0 { // An early release of the leader lists none.
			names, advice = append(names, s.Addr), append(advice, diskAdvice(s, client.DiskReport{Dir: "the disk"}))
		}
		for _, d := range disks {
			names = append(names, s.Addr+" "+d.Dir+": "+DiskState(r, s, d))
			if !advised[d.Fault] {
				advice, advised[d.Fault] = append(advice, diskAdvice(s, d)), true
			}
		}
	}
	if count > 0 {
		v.add(disksFailed, int64(count), fmt.Sprintf("%s with failed disks (%s)", wording.Count(count, "chunkserver"), abbreviate(names)), "", advice...)
	}
}

// diskAdvice says what to do about a failed disk.
func diskAdvice(s client.ServerReport, d client.DiskReport) Step {
	const replace = "stop the chunkserver, mount an empty file system there, chown it to the chunkserver's user (dfs, with the packages), and start the chunkserver."
	where := d.Dir + " on " + hostOf(s.Addr)
	switch d.Fault {
	case dfs.DiskMissing:
		return Step{
			"Mount or unlock the disk of " + where + ". The chunkserver then takes it back by itself. " +
				"If the disk is dead, and 'dfs admin fsck /' finds all files readable, " + replace,
			"mount -a",
		}
	case dfs.DiskHung:
		return Step{"The disk of " + where + " hangs, and returns by itself when it answers again. Read the kernel's log there, and replace a disk that keeps hanging.", "journalctl -k -n 50"}
	case dfs.DiskInaccessible:
		text := "The chunkserver may not write to " + where + ". Remove the cause that 'dfs admin disks' names, and restart it."
		return orLocal(s.Addr, Step{text, "systemctl daemon-reload && systemctl restart dfs-chunkserver"}, text)
	}
	return Step{"The cluster repairs the replicas of " + where + " automatically. Unless this command says to leave the disk in place, " + replace, "dfs admin fsck /"}
}

// encryption warns if only some directories with data are encrypted, or a server refuses one. Each
// file has replicas on several disks, so one plain disk gives away much. It leaves out what servers
// do not report.
func (v *Verdict) encryption(r *client.ClusterReport, masters []client.MasterInfo) {
	var plain []string
	intended := false
	note := func(addr, dir string, e client.Encryption) {
		if intended = intended || e.Encrypted(); e != "" && !e.Encrypted() {
			plain = append(plain, addr+" "+dir)
		}
	}
	for _, s := range r.Servers {
		for _, d := range r.Disks[s.Server] {
			if d.Fault == dfs.DiskUnencrypted { // These come first, because the list is cut short.
				intended, plain = true, slices.Insert(plain, 0, s.Addr+" "+d.Dir)
			} else {
				note(s.Addr, d.Dir, d.Volume.Encryption)
			}
		}
	}
	for _, m := range masters {
		for _, d := range m.Directories {
			if d.Use == dfs.UseMetadata {
				note(m.Addr, d.Path, d.Encryption)
			}
		}
	}
	if intended && len(plain) > 0 {
		v.add(disksUnencrypted, int64(len(plain)), fmt.Sprintf("%s not encrypted (%s)", wording.Count(len(plain), "disk"), abbreviate(plain)), "",
			Step{
				"Other disks are encrypted, or a server requires it and stores nothing new there. Convert those disks as the manual's page on encryption describes. " +
					"If they are encrypted in a way that dfs cannot see, list them in their servers' encrypted_dirs.",
				"dfs admin disks",
			})
	}
}
