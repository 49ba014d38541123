package setup

import (
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/join"
)

func TestWarningOfTheDefaultClass(t *testing.T) {
	for _, c := range []struct {
		own, others string
		warns       bool
	}{{"default", "hdd ssd", true}, {"", "ssd", true}, {"hdd", "ssd", false}, {"default", "", false}} {
		var out strings.Builder
		warnOfDefaultClass(&cli.Env{Err: &out}, &join.Membership{Classes: strings.Fields(c.others)}, c.own, "file")
		if warned := out.Len() > 0; warned != c.warns {
			t.Errorf("%+v: got %q", c, out.String())
		}
	}
}
