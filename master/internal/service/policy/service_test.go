package policy

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestOnlyAdministratorsManagePolicies(t *testing.T) {
	s := &Service{Term: &term.Term{Level: fsm.Level}}
	// A caller who is admitted gets ErrInvalid for a snapshot, before any state is read.
	snapshot := &dfsv1.Ref{Snapshot: 1}
	for name, c := range map[string]struct {
		caller *dfsv1.Caller
		want   error
	}{
		"an administrator's login": {&dfsv1.Caller{Uid: 1000}, dfserr.ErrInvalid},
		"root's key":               {&dfsv1.Caller{Key: "k"}, dfserr.ErrInvalid},
		"a user's key":             {&dfsv1.Caller{Key: "k", Uid: 1000}, dfserr.ErrPermission},
		"a local user":             {&dfsv1.Caller{Uid: 1000, Unprivileged: true}, dfserr.ErrPermission},
		"root's key for a subtree": {&dfsv1.Caller{Key: "k", Within: []byte("/d")}, dfserr.ErrPermission},
	} {
		expect := func(_ any, err error) {
			t.Helper()
			if !errors.Is(err, c.want) {
				t.Fatalf("%s: got the error %v, want %v", name, err, c.want)
			}
		}
		expect(s.SetPolicy(t.Context(), &dfsv1.SetPolicyRequest{Caller: c.caller, Ref: snapshot}))
		expect(s.PolicyStatus(t.Context(), &dfsv1.PolicyStatusRequest{Caller: c.caller, Ref: snapshot}))
		if errors.Is(c.want, dfserr.ErrPermission) {
			expect(s.ListPolicies(t.Context(), &dfsv1.ListPoliciesRequest{Caller: c.caller}))
		}
	}
}
