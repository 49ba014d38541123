package members

import (
	"errors"
	"testing"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
)

// A master of an earlier release would stop at a command with these fields.
func TestProvisioningNeedsItsLevel(t *testing.T) {
	for _, o := range []TokenOptions{
		{Role: auth.Client, Name: "k8s", Users: auth.Users{Path: "/k8s"}, Provisioner: true},
		{Role: auth.Client, NamePrefix: "k8s"},
	} {
		below, at := o.checkProvisioning(fsm.LevelProvisioners-1), o.checkProvisioning(fsm.LevelProvisioners)
		if !errors.Is(below, dfserr.ErrUnsupported) || at != nil {
			t.Errorf("%+v: %v below its level, and %v at it", o, below, at)
		}
	}
	if err := (TokenOptions{Role: auth.Client, Name: "ws"}).checkProvisioning(0); err != nil {
		t.Errorf("an ordinary token: %v", err)
	}
}

func TestOverlappingProvisionersOfAnEarlierRelease(t *testing.T) {
	for name, want := range map[string]error{"k8s": nil, "k8s-prod": nil, "k8s-test": dfserr.ErrInvalid} {
		if err := checkOverlap(name, []string{"k8s", "k8s-prod"}); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
