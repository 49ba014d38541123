package health

import (
	"fmt"
	"net"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/wording"
)

// The problems that a chunkserver can have.
const (
	dead       = "dead"
	away       = "away"
	tooOld     = "refused for an old release"
	full       = "full"
	nearlyFull = "nearly full"
	manyFiles  = "with too many open files"
	unrenewed  = "with an overdue certificate renewal"
)

// certificateSoon is how long before its expiry a certificate counts as a problem. Its holder began
// trying to renew it at least 30 days before the expiry.
const certificateSoon = 14 * 24 * time.Hour

// Unrenewed reports whether a chunkserver's certificate expires soon or has expired.
func Unrenewed(s client.ServerReport, now time.Time) bool {
	return !s.CertificateEnds.IsZero() && s.CertificateEnds.Sub(now) < certificateSoon
}

// OutOfSpace reports whether a chunkserver takes no new data because its working disks are full.
// One whose disks have all failed, or lack a required encryption, takes none either, but is not
// full.
func OutOfSpace(s client.ServerReport) bool {
	return s.ReadOnly && s.UnencryptedDisks == 0 && (s.FailedDisks == 0 || s.Capacity > 0)
}

// NearlyFull reports whether a chunkserver still accepts new data but is close to full.
func NearlyFull(s client.ServerReport) bool {
	return !s.ReadOnly && !s.Draining && max(Full(s.Used, s.Free), int64(s.InodesPercent)) >= FullWarning
}

// servers checks each chunkserver, and whether enough of them accept new data.
func (v *Verdict) servers(r *client.ClusterReport, now time.Time) {
	for _, s := range r.Servers {
		if s.State == "live" {
			v.Live++
		}
	}
	v.serverProblems(r, r.Servers, now)
	if text := RefusesData(r); text != "" {
		v.add(writesRefused, 1, text, "", moreTakers(r)...)
	} else if takers := Takers(r); takers < dfs.DefaultReplication {
		v.add(tooFewServers, 1, fmt.Sprintf("new files get %s instead of %d: there are too few chunkservers", wording.Count(takers, "replica"), dfs.DefaultReplication), "",
			moreTakers(r)...)
	}
}

// moreTakers advises how more chunkservers can take new data. A new one is the remedy only if those
// that are merely stopped or lack a disk would not be enough.
func moreTakers(r *client.ClusterReport) []Step {
	repairable := 0
	for _, s := range r.Servers {
		if !s.Draining && (s.State != "live" || s.ReadOnly && s.FailedDisks+s.UnencryptedDisks > 0) {
			repairable++
		}
	}
	check := Step{"Check which chunkservers are dead, full or draining, or have failed disks.", "dfs admin servers"}
	switch {
	case Takers(r) == len(r.Servers):
		return []Step{addServer("Add a chunkserver")}
	case repairable > 0 && Takers(r)+repairable >= dfs.DefaultReplication:
		return []Step{{"Bring back the chunkservers that are down, or whose disks have failed or are refused as unencrypted. You need no new one unless they are lost.", check.Command}}
	}
	return []Step{check, addServer("Or add a chunkserver")}
}

// OfServer returns what is wrong with one chunkserver of a report.
func OfServer(r *client.ClusterReport, s client.ServerReport, now time.Time) []Problem {
	var v Verdict
	v.serverProblems(r, []client.ServerReport{s}, now)
	return v.Problems
}

// serverProblems checks the given chunkservers. If several have the same problem, the advice names
// the first.
func (v *Verdict) serverProblems(r *client.ClusterReport, servers []client.ServerReport, now time.Time) {
	addrs, first := map[string][]string{}, map[string]client.ServerReport{} // by problem
	record := func(what string, s client.ServerReport) {
		if addrs[what] = append(addrs[what], s.Addr); len(addrs[what]) == 1 {
			first[what] = s
		}
	}
	for _, s := range servers {
		if s.Refusal != "" {
			record(tooOld, s)
			continue
		}
		if s.State != "live" {
			record(s.State, s)
			continue
		}
		if OutOfSpace(s) {
			record(full, s)
		}
		if NearlyFull(s) && v.Full < FullWarning && !classIsFillingUp(r, s.Class) { // otherwise a wider warning covers it
			record(nearlyFull, s)
		}
		if s.ShortOfDescriptors {
			record(manyFiles, s)
		}
		if Unrenewed(s, now) {
			record(unrenewed, s)
		}
	}
	for _, p := range []struct {
		what string
		is   finding
	}{
		{tooOld, serversDown},
		{dead, serversDown},
		{away, serversDown},
		{full, serversFull},
		{nearlyFull, serversFillingUp},
		{manyFiles, fewDescriptors},
		{unrenewed, certificatesOverdue},
	} {
		if at := addrs[p.what]; len(at) > 0 {
			what := p.what
			if (what == full || what == nearlyFull) && first[what].InodesPercent >= FullWarning {
				what += " for lack of inodes"
			}
			v.add(p.is, int64(len(at)), fmt.Sprintf("%s %s (%s)", wording.Count(len(at), "chunkserver"), what, abbreviate(at)), "",
				adviceFor(r, p.what, first[p.what])...)
		}
	}
	v.failedDisks(r, servers)
	v.scrubs(r, servers)
	v.slowParts(r, servers)
}

// adviceFor says what to do about a chunkserver.
func adviceFor(r *client.ClusterReport, what string, s client.ServerReport) []Step {
	host, name := hostOf(s.Addr), Operand(r, s)
	start := orLocal(s.Addr, Step{"Restart the chunkserver on " + host + ".", "systemctl restart dfs-chunkserver"}, "Restart the chunkserver.")
	see := func(text string) Step {
		return orLocal(s.Addr, Step{text, "journalctl -u dfs-chunkserver -n 50"}, text)
	}
	forget := command("dfs admin forget", name)
	switch {
	case what == dead && s.Draining && s.ChunksLeft == 0:
		return []Step{{"The chunkserver has been drained, so you can remove it from the cluster.", forget}}
	case what == dead:
		return []Step{start, {"If the chunkserver is permanently lost, remove it from the cluster after its replicas have been repaired.", forget}}
	case what == tooOld:
		return []Step{{Text: "The chunkserver's release is older than 0.8.0. Install the masters' release on " + host + "."}, start}
	case what == away:
		return []Step{see("A restarting chunkserver reconnects within a minute. If this one does not, check its log on " + host + ".")}
	case what == manyFiles:
		return []Step{{Text: "The chunkserver refuses new connections. Raise its limit with 'ulimit -n' or LimitNOFILE."}, start}
	case what == unrenewed:
		return []Step{see("The certificate expires on " + s.CertificateEnds.UTC().Format(time.DateOnly) + ". The log on " + host + " shows why the renewal failed.")}
	case s.InodesPercent >= FullWarning:
		return []Step{{fmt.Sprintf("A disk on %s has used %d%% of its inodes. Find it, and delete small files or add a disk.", host, s.InodesPercent), "df -i"}}
	case what == nearlyFull:
		return []Step{
			{"Check how much data rebalancing would move.", "dfs admin rebalance --plan"},
			{Text: "Rebalancing does not help if the chunkservers share a disk. In that case, free up space on " + host + "."},
		}
	}
	return []Step{{"The chunkserver accepts no new data. Check how much data rebalancing would move.", "dfs admin rebalance --plan"}}
}

// Operand returns the argument that identifies a chunkserver in commands: its address, or its id if
// the address is missing or ambiguous.
func Operand(r *client.ClusterReport, s client.ServerReport) string {
	if s.Addr == "" || slices.ContainsFunc(r.Servers, func(o client.ServerReport) bool { return o.Addr == s.Addr && o.Server != s.Server }) {
		return s.Server.String()
	}
	return s.Addr
}

// hostOf returns the host part of an address.
func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// addServer returns the advice to add a chunkserver.
func addServer(begin string) Step {
	return Step{begin + ": run this command, and then run its output on the new machine.", "dfs admin token chunkserver"}
}

// Takers returns how many chunkservers take new data.
func Takers(r *client.ClusterReport) (n int) {
	for _, s := range r.Servers {
		if s.State == "live" && !s.ReadOnly && !s.Draining {
			n++
		}
	}
	return n
}

// RefusesData explains why the cluster refuses new files with the default replication. It returns
// "" if the cluster accepts them.
func RefusesData(r *client.ClusterReport) string {
	need := dfs.MinReplicas(dfs.DefaultReplication, r.MinReplicas)
	if Takers(r) >= need {
		return ""
	}
	return fmt.Sprintf("new data is refused: %s can accept writes, but a write needs %d", wording.Count(Takers(r), "chunkserver"), need)
}

const apartHint = ": check the network and firewalls between them"

// partitions names the chunkserver that is in most pairs, as the likely culprit, and its first
// pair. A loopback address is a certain culprit, even before the leader has found a pair.
func (v *Verdict) partitions(r *client.ClusterReport) {
	if addr := loopbackAmongMachines(r); addr != "" {
		v.add(serversApart, int64(max(1, len(r.Apart))), "chunkserver "+addr+" advertises a loopback address, which other machines cannot reach", "",
			Step{"Set 'advertise' in its chunkserver.toml to its machine's address, and restart it.", "systemctl restart dfs-chunkserver"})
		return
	}
	if len(r.Apart) == 0 || len(r.Servers) == 0 {
		return
	}
	pairs := map[client.ServerID]int{}
	for _, p := range r.Apart {
		pairs[p[0]]++
		pairs[p[1]]++
	}
	worst := slices.MaxFunc(r.Servers, func(a, b client.ServerReport) int { return pairs[a.Server] - pairs[b.Server] })
	first := slices.IndexFunc(r.Apart, func(p [2]client.ServerID) bool { return slices.Contains(p[:], worst.Server) })
	p := Apart(r)[max(0, first)]
	if pairs[worst.Server] > 1 {
		p.What += fmt.Sprintf(" (%s is in %d of %d such pairs)", worst.Addr, pairs[worst.Server], len(r.Apart))
	}
	v.add(serversApart, int64(len(r.Apart)), p.What, apartHint, p.Advice...)
}

// loopbackAmongMachines returns the first loopback address of a live chunkserver, unless they all
// have one.
func loopbackAmongMachines(r *client.ClusterReport) string {
	var local, others []string
	for _, s := range r.Servers {
		switch {
		case s.State != "live":
		case rpc.IsLoopback(s.Addr):
			local = append(local, s.Addr)
		default:
			others = append(others, s.Addr)
		}
	}
	if len(local) == 0 || len(others) == 0 {
		return ""
	}
	return local[0]
}

// Apart returns a problem for each pair of chunkservers that cannot reach each other.
func Apart(r *client.ClusterReport) []Problem {
	addr := map[client.ServerID]string{}
	for _, s := range r.Servers {
		addr[s.Server] = s.Addr
	}
	var v Verdict
	for _, p := range r.Apart {
		one, other := addr[p[0]], addr[p[1]]
		try := Step{Text: "Check the network and firewalls between them."}
		if host, port, err := net.SplitHostPort(other); err == nil {
			try = Step{try.Text + " Test the connection from " + hostOf(one) + ".", command("nc -zv", host, port)}
		}
		v.add(serversApart, 1, fmt.Sprintf("chunkservers %s and %s cannot reach each other", one, other), apartHint, try)
	}
	return v.Problems
}
