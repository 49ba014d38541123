package health

import (
	"fmt"
	"net"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// SlowDiskHint says what to do about a disk that takes much longer than the others.
const SlowDiskHint = "replace it, or see who else uses it"

// The problems that a chunkserver can have.
const (
	dead        = "dead"
	away        = "away"
	failedDisks = "with failed disks"
	full        = "full"
	nearlyFull  = "nearly full"
	unrenewed   = "with a certificate that is not renewed"
)

// certificateSoon is how long before its expiry a certificate counts as a problem. Its holder began
// trying to renew it at least 30 days before the expiry.
const certificateSoon = 14 * 24 * time.Hour

// Unrenewed reports whether a chunkserver's certificate expires soon or has expired.
func Unrenewed(s client.ServerReport, now time.Time) bool {
	return !s.CertificateEnds.IsZero() && s.CertificateEnds.Sub(now) < certificateSoon
}

// OutOfSpace reports whether a chunkserver takes no new data because its working disks are full.
// One whose disks have all failed takes none either, but is not full.
func OutOfSpace(s client.ServerReport) bool {
	return s.ReadOnly && (s.FailedDisks == 0 || s.Capacity > 0)
}

// NearlyFull reports whether a chunkserver still accepts new data but is close to full.
func NearlyFull(s client.ServerReport) bool {
	return !s.ReadOnly && !s.Draining && Full(s.Used, s.Free) >= FullWarning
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
		v.add(Critical, text, "", Step{"See which chunkservers are dead, full or being drained, or have failed disks.", "dfs admin servers"},
			addServer("Or add one"))
	} else if takers := Takers(r); takers < dfs.DefaultReplication {
		v.add(Warning, fmt.Sprintf("new files get %s, not %d: there are too few chunkservers", wording.Count(takers, "replica"), dfs.DefaultReplication), "",
			addServer("Add a chunkserver"))
	}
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
	var slow []string
	addrs, first := map[string][]string{}, map[string]client.ServerReport{} // by problem
	record := func(what string, s client.ServerReport) {
		if addrs[what] = append(addrs[what], s.Addr); len(addrs[what]) == 1 {
			first[what] = s
		}
	}
	for _, s := range servers {
		if s.State != "live" {
			record(s.State, s)
			continue
		}
		if s.FailedDisks > 0 {
			record(failedDisks, s)
		}
		for _, d := range SlowDisks(r, s.Server) {
			slow = append(slow, s.Addr+" "+d.Dir)
		}
		if OutOfSpace(s) {
			record(full, s)
		}
		if NearlyFull(s) && v.Full < FullWarning { // otherwise the cluster-wide warning covers it
			record(nearlyFull, s)
		}
		if Unrenewed(s, now) {
			record(unrenewed, s)
		}
	}
	for _, what := range []string{dead, away, failedDisks, full, nearlyFull, unrenewed} {
		if at := addrs[what]; len(at) > 0 {
			v.add(Warning, fmt.Sprintf("%s %s (%s)", wording.Count(len(at), "chunkserver"), what, abbreviate(at)), "", adviceFor(r, what, first[what])...)
		}
	}
	if len(slow) > 0 {
		v.add(Warning, fmt.Sprintf("%s (%s)", wording.Count(len(slow), "slow disk"), abbreviate(slow)), ": "+SlowDiskHint,
			Step{
				"New files go elsewhere meanwhile. See on its machine what else uses the disk, and what the kernel says; replace a disk that is failing.",
				"journalctl -k -n 50",
			})
	}
}

// adviceFor says what to do about a chunkserver.
func adviceFor(r *client.ClusterReport, what string, s client.ServerReport) []Step {
	host, name := hostOf(s.Addr), Operand(r, s)
	start := orLocal(s.Addr, Step{"Start it again, on " + host + ".", "systemctl restart dfs-chunkserver"}, "Start it again.")
	see := func(text string) Step {
		return orLocal(s.Addr, Step{text, "journalctl -u dfs-chunkserver -n 50"}, text)
	}
	forget := command("dfs admin forget", name)
	switch {
	case what == dead && s.Draining && s.ChunksLeft == 0:
		return []Step{{"It was drained, and can be forgotten.", forget}}
	case what == dead:
		return []Step{start, {"If it is gone for good, have the master forget it, once its replicas have been made anew.", forget}}
	case what == away:
		return []Step{see("One that restarts is back within a minute. Otherwise see what its log says, on " + host + ".")}
	case what == failedDisks:
		return []Step{see("The cluster copies what they held. The log on " + host + " names the disk: stop the chunkserver, put an empty disk in its place, and start it.")}
	case what == unrenewed:
		return []Step{see("It ends on " + s.CertificateEnds.UTC().Format(time.DateOnly) + ". The log on " + host + " says why it could not be renewed.")}
	case what == nearlyFull:
		return []Step{
			{"See what evening out the chunkservers would move.", "dfs admin rebalance --plan"},
			{Text: "That does not help among chunkservers that share a disk: make room on it, on " + host + "."},
		}
	}
	return []Step{{"It takes no new data. See what evening out the chunkservers would move.", "dfs admin rebalance --plan"}}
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
	return Step{begin + ": type on the new machine what this prints.", "dfs admin token chunkserver"}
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
	return fmt.Sprintf("new data is refused: %s can take it, and it takes %d", wording.Count(Takers(r), "chunkserver"), need)
}

// SlowDisks returns the slow disks of one chunkserver.
func SlowDisks(r *client.ClusterReport, server client.ServerID) []client.SlowDisk {
	return slices.DeleteFunc(slices.Clone(r.SlowDisks), func(d client.SlowDisk) bool { return d.Server != server })
}

const apartHint = ": see the network and the firewalls between them"

// Apart returns a problem for each pair of chunkservers that cannot reach each other.
func Apart(r *client.ClusterReport) []Problem {
	addr := map[client.ServerID]string{}
	for _, s := range r.Servers {
		addr[s.Server] = s.Addr
	}
	var v Verdict
	for _, p := range r.Apart {
		one, other := addr[p[0]], addr[p[1]]
		try := Step{Text: "See the network and the firewalls between them."}
		if host, port, err := net.SplitHostPort(other); err == nil {
			try = Step{try.Text + " Try the way from " + hostOf(one) + ".", command("nc -zv", host, port)}
		}
		v.add(Warning, fmt.Sprintf("chunkservers %s and %s do not reach each other", one, other), apartHint, try)
	}
	return v.Problems
}
