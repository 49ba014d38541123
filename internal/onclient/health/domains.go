package health

import (
	"dfs/client"
	"dfs/internal/wording"
)

// SeparateHostsHint qualifies a promise about machines in a cluster without racks. Virtual machines
// give no evidence of their host.
const SeparateHostsHint = "virtual machines on one host need the same 'rack'"

// listMisplaced is the advice for chunks with too many copies in one failure domain.
func listMisplaced() Step {
	return Step{"List the files. If 'dfs policy status /' says that their code does not fit the cluster, choose another.", "dfs admin fsck /"}
}

// domains says what the chunks survive, and warns of those that depend too much on one machine.
func (v *Verdict) domains(r *client.ClusterReport) {
	if r.Margin != nil && !v.Uncounted && v.Missing == 0 {
		v.Margin, v.Survives = r.Margin, "every chunk survives the loss of "+r.Margin.String()
		if r.Margin.Chunkservers == 0 {
			v.Survives = "some chunks do not survive the loss of a chunkserver"
		}
		if !r.RepairsScanned {
			v.Survives += " (at the last count)"
		}
		if r.Margin.Machines > 0 && r.Margin.OneRack {
			v.Assumes = SeparateHostsHint
		}
	}
	if n := r.SharedMachine; n > 0 {
		v.add(onOneMachine, n, wording.Count(n, "chunk")+" with too many replicas or fragments on one machine", "", Step{
			"The cluster moves them automatically. If the number does not fall, check that the other machines have a live chunkserver " +
				"with free space, and forget those that are gone for good.", "dfs admin servers",
		}, listMisplaced())
	}
}
