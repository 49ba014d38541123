package keys

import (
	"fmt"

	dfsv1 "dfs/proto/dfs/v1"
)

// maxEndedListed bounds the keys that the reply to a login names.
const maxEndedListed = 100

// EndedOn describes the keys that were created on a member, and are invalid although they have not
// expired. It reads the state after a login, so that it misses no key and a retry gets the same
// answer.
func (s *Service) EndedOn(member string) (list []string, _ error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	now := s.Now().UnixNano()
	live, ended, err := v.Keys(nil, now)
	if err != nil {
		return nil, err
	}
	for _, id := range append(ended, live...) { // only Lookup knows of narrower limits
		k, err := v.Key(id)
		if err != nil {
			return nil, err
		}
		if k.GetMaker() != member || k.GetKind() != dfsv1.KeyKind_KEY_KIND_KEY || k.GetEndsNs() <= now {
			continue
		}
		if _, why, err := s.Lookup(v, id); err != nil {
			return nil, err
		} else if why != "" {
			list = append(list, fmt.Sprintf("%s %q of user %d", id, k.GetName(), k.GetUid()))
		}
	}
	if more := len(list) - maxEndedListed; more > 0 {
		list = append(list[:maxEndedListed], fmt.Sprintf("and %d more", more))
	}
	return list, nil
}
