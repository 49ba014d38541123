package health

import (
	"fmt"
	"slices"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// refusedPrograms names the chunkservers and clients whose release is too old.
func (v *Verdict) refusedPrograms(r *client.ClusterReport) {
	var names []string
	for _, s := range r.Servers {
		if s.Refusal != "" {
			names = append(names, "chunkserver "+s.Addr)
		}
	}
	names = append(names, r.RefusedClients...)
	if len(names) == 0 {
		return
	}
	text := fmt.Sprintf("the masters refuse %s from before release 0.8.0 (%s)", wording.Count(len(names), "program"), abbreviate(names))
	v.add(oldPrograms, int64(len(names)), text, ": upgrade dfs on those machines, and restart the programs",
		Step{Text: "Upgrade dfs on those machines, and restart the programs. For a mount, run 'dfs umount -f DIR', and mount again. A client stays on this list for ten minutes after its last attempt."})
}

// upgrade notes the next step of an unfinished upgrade (docs/admin/upgrading.md). Servers of
// neighboring releases work together, so that is no problem.
func (v *Verdict) upgrade(r *client.ClusterReport, masters []client.MasterInfo) {
	if len(masters) == 0 {
		return
	}
	release, supported := masters[0].Software, masters[0].Level
	var releases, others []string
	for _, m := range masters {
		supported = min(supported, m.Level)
		releases = append(releases, m.Addr+" "+m.Software)
	}
	for _, s := range r.Servers {
		if s.State == "live" && s.Software != release {
			others = append(others, s.Addr)
		}
	}
	// Only a chunkserver that has registered can show that.
	withoutTLS := slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.State == "live" }) &&
		!slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return !s.CertificateEnds.IsZero() })
	var step string
	switch {
	case r.Level < dfs.LevelFloor && supported < dfs.LevelFloor:
		step = "a master is from before release 0.8.0, so a rolling upgrade would stop the cluster. Unmount the mounts from before 0.8.0, stop all servers, and start them with this release"
	case slices.ContainsFunc(masters, func(m client.MasterInfo) bool { return m.Software != release }):
		step = "the masters run different releases (" + abbreviate(releases) + "), so restart those with the old one, one at a time"
	case r.Level < supported:
		step = fmt.Sprintf("run 'dfs admin masters lead' to raise the apply level from %d to %d", r.Level, supported)
	case len(others) > 0:
		step = fmt.Sprintf("restart %s with the masters' release, one at a time (%s)", wording.Count(len(others), "chunkserver"), abbreviate(others))
	case withoutTLS && supported >= levelOfLocalUsers && slices.ContainsFunc(r.ClientVersions, hasTrustingGateway):
		step = "restart the gateways with the masters' release"
	default:
		return
	}
	if withoutTLS {
		step += ". Without TLS, a server or gateway of release 0.8.0 or earlier trusts every local user"
	}
	v.note("the upgrade is unfinished: " + step)
}

// levelOfLocalUsers is the apply level of release 0.9.0, the first that tells local users apart.
const levelOfLocalUsers = 31

// hasTrustingGateway reports whether some clients are gateways of a release before 0.9.0. A gateway
// that has only read has no session, so the report lacks it.
func hasTrustingGateway(c client.ClientVersion) bool {
	return dfs.IsBefore(c.Software, 0, 9) && slices.Contains(c.Examples, dfs.GatewayClient)
}
