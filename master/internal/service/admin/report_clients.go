package admin

import (
	"maps"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// How many versions of clients a report lists, and how many clients of each it names.
const (
	reportedVersions = 50
	versionExamples  = 5
)

// clientVersions groups the clients' sessions by version.
func clientVersions(v *fsm.View) (list []*dfsv1.ClientVersion, err error) {
	groups, ownJob := map[string]*dfsv1.ClientVersion{}, dfs.MemberName("leader", "")
	err = v.Sessions(func(_ dfs.SessionID, s *dfsv1.SessionRecord) bool {
		g := groups[s.GetSoftware()]
		if s.GetEnding() || strings.HasPrefix(s.GetMember(), ownJob) || g == nil && len(groups) == reportedVersions {
			return true
		}
		if g == nil {
			g = &dfsv1.ClientVersion{Software: s.GetSoftware()}
			groups[s.GetSoftware()] = g
		}
		firstGateway := s.GetClient() == dfs.GatewayClient && !slices.Contains(g.Examples, dfs.GatewayClient) // Health looks for old ones.
		if g.Sessions++; len(g.Examples) < versionExamples || firstGateway {
			g.Examples = append(g.Examples, s.GetClient())
		}
		return true
	})
	for _, software := range slices.Sorted(maps.Keys(groups)) {
		list = append(list, groups[software])
	}
	return list, err
}
