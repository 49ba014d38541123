package meta

import (
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// CheckHeader rejects a mutation whose retries could not be recognized.
func CheckHeader(h *dfsv1.MutationHeader) error {
	if h.GetSession() == 0 || h.GetSeq() == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "a mutation needs a session and a request number")
	}
	if len(h.GetCovers()) > fsm.MaxCovers {
		h.Covers = nil // an oversized list is ignored
	}
	return checkCaller(h.GetCaller())
}

func checkCaller(c *dfsv1.Caller) error {
	if len(c.GetGroups()) > auth.MaxGroups {
		return dfserr.Errorf(dfserr.ErrTooBig, "user %d is in %d groups, but dfs supports at most %d",
			c.GetUid(), len(c.GetGroups()), auth.MaxGroups)
	}
	return checkCapabilities(c.GetCapabilities())
}

// checkRefs bounds the paths of a request before they go into the log.
func checkRefs(refs ...*dfsv1.Ref) error {
	for _, r := range refs {
		if len(r.GetPath()) > dfs.PathMax {
			return dfserr.Errorf(dfserr.ErrNameTooLong, "path %.32q… is %d bytes long, the limit is %d", r.GetPath(), len(r.GetPath()), dfs.PathMax)
		}
	}
	return nil
}

// checkRequest checks the parts that most mutations have: names may not be empty.
func checkRequest(h *dfsv1.MutationHeader, refs []*dfsv1.Ref, names ...[]byte) error {
	if err := CheckHeader(h); err != nil {
		return err
	}
	if err := checkRefs(refs...); err != nil {
		return err
	}
	for _, n := range names {
		if err := dfs.CheckName(n); err != nil {
			return err
		}
	}
	return nil
}

// maxRanges bounds the ranges of ids in a caller's capabilities: a user namespace has 340 at most.
const maxRanges = 340

func checkCapabilities(c *dfsv1.Capabilities) error {
	if n := max(len(c.GetUsers()), len(c.GetGroups()), len(c.GetGiven())); n > maxRanges {
		return dfserr.Errorf(dfserr.ErrTooBig, "capabilities over %d ranges of ids, the limit is %d", n, maxRanges)
	}
	return nil
}
