package members

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
)

func TestOverlappingProvisionersOfAnEarlierRelease(t *testing.T) {
	for name, want := range map[string]error{"k8s": nil, "k8s-prod": nil, "k8s-test": dfserr.ErrInvalid} {
		if err := checkOverlap(name, []string{"k8s", "k8s-prod"}); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
