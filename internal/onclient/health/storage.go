package health

import (
	"fmt"
	"slices"
	"strconv"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// This file checks classes of chunkservers, erasure-coded data and storage policies.

// HasClasses reports whether the cluster uses any class but the default one.
func HasClasses(r *client.ClusterReport) bool {
	return slices.ContainsFunc(r.Classes, func(c client.ClassReport) bool { return c.Name != client.DefaultClass })
}

// Saved returns how much less space the fragments take than the default number of replicas would.
func Saved(c client.CodingReport) int64 { return c.Bytes*dfs.DefaultReplication - c.FragmentBytes }

// PolicyState is the amount of data under storage policies that is in one state.
type PolicyState struct {
	Name  string // for programs
	Label string // for people
	Bytes int64
}

// PolicyStates divides the data under storage policies by its state.
func PolicyStates(p client.PolicyReport) []PolicyState {
	return []PolicyState{
		{"done", "Done", p.DoneBytes},
		{"waiting", "Not idle yet", p.NotIdleBytes},
		{"queued", "Queued", p.QueuedBytes},
		{"skipped", "Skipped", p.SkippedBytes},
		{"blocked", "Blocked", p.BlockedBytes},
	}
}

// classIsFillingUp reports whether a class is at least as full as a cluster may be without a
// warning.
func classIsFillingUp(r *client.ClusterReport, class string) bool {
	return slices.ContainsFunc(r.Classes, func(c client.ClassReport) bool {
		return c.Name == class && Full(c.Used, c.Free) >= FullWarning
	})
}

// addToClass returns the advice to add a chunkserver to a class.
func addToClass(class string) Step {
	step := addServer("Add a chunkserver to the class")
	if class != client.DefaultClass {
		step.Text += fmt.Sprintf(" Join it with --class %s.", class)
	}
	return step
}

// classes warns of each class that is filling up, is too small, or cannot take its own data.
func (v *Verdict) classes(r *client.ClusterReport) {
	for _, c := range r.Classes {
		full := Full(c.Used, c.Free)
		if full >= FullWarning && v.Full < FullWarning { // otherwise the cluster-wide warning covers it
			v.add(classFillingUp, 1, fmt.Sprintf("the class %s is %d %% full", c.Name, full), "", addToClass(c.Name),
				Step{"Or let the policies that use it move idle files to another class. Once it is full, its new data goes to other classes.", "dfs policy ls"})
		}
		if c.Name == client.DefaultClass && 0 < c.Servers && c.Servers < dfs.DefaultReplication && HasClasses(r) {
			v.add(smallDefaultClass, int64(c.Servers), "all data without a policy moves to the "+wording.Count(c.Servers, "chunkserver")+" without a class", "",
				Step{"Set 'class' in the chunkserver.toml of each, and restart it. Or keep at least three chunkservers in the class default.", "dfs admin servers"})
		}
		if c.StuckChunks == 0 {
			continue
		}
		why := "has too few chunkservers, machines or racks with free space"
		if c.LiveServers == 0 {
			why = "has no live chunkserver"
		}
		advice := []Step{addToClass(c.Name), {
			"If the class is in one rack, that chunkserver must be in another. Or give the directories another class, with --after 0 so that their files move now. " +
				"The data is safe where it is, and what only snapshots or a trash have keeps its class until it is deleted. List the files.",
			"dfs fsck / -storagepolicies",
		}}
		if c.LiveServers < c.Servers {
			advice = slices.Insert(advice, 0, Step{"Restart the chunkservers of the class that are down.", "dfs admin servers"})
		}
		v.add(outsideClass, c.StuckChunks, fmt.Sprintf("%s cannot move to the class %s, which %s", wording.Count(c.StuckChunks, "chunk"), c.Name, why), "", advice...)
	}
}

// stripes warns of readable coded chunks that lack a fragment while repair is idle. It has no place
// for their fragments then, unless it is waiting for a chunkserver that is away.
func (v *Verdict) stripes(r *client.ClusterReport) {
	n := r.Coding.Degraded - r.Coding.Unreadable
	waits := slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.State == away })
	if n <= 0 || r.RepairsRunning > 0 || !r.RepairsScanned || v.Uncounted || waits {
		return
	}
	v.add(notRebuilt, n, fmt.Sprintf("%s with a lost fragment that is not being rebuilt", wording.Count(n, "coded chunk")), "",
		Step{"A fragment needs a live chunkserver with free space that has no other fragment of its chunk. " +
			"Restart a dead chunkserver, replace a failed disk, or free space.", "dfs admin servers"},
		addServer("Or add a chunkserver"))
}

// policies warns of storage policies that wait for an administrator. The report names them only for
// administrators and monitors.
func (v *Verdict) policies(r *client.ClusterReport) {
	p := r.Policies
	if p.BlockedPolicies == 0 {
		return
	}
	what := "1 storage policy cannot be carried out"
	if p.BlockedPolicies > 1 {
		what = fmt.Sprintf("%d storage policies cannot be carried out", p.BlockedPolicies)
	}
	var names []string
	for _, s := range p.Blocked {
		if i := slices.IndexFunc(s.Reasons, func(r client.PolicyReason) bool { return r.Kind == client.ReasonBlocked }); i >= 0 {
			names = append(names, strconv.Quote(s.Path)+": "+s.Reasons[i].Text)
		}
	}
	if len(names) > 0 {
		what += " (" + abbreviate(names) + ")"
	}
	v.add(policiesBlocked, p.BlockedPolicies, what, "",
		Step{"The data stays as it is meanwhile. List the reasons and their remedies as an administrator.", "dfs policy status /"})
}
