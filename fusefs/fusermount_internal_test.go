package fusefs

import (
	"testing"

	"dfs/internal/suite"
)

func TestHelperIsFoundWithoutPATH(t *testing.T) {
	suite.Need(t, "/usr/bin/"+HelperName)
	t.Setenv("PATH", "")
	if out, err := helperCommand("--version").CombinedOutput(); err != nil {
		t.Errorf("%v %s", err, out)
	}
}
