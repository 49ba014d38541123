package health

import (
	"strings"
	"testing"

	"dfs/client"
)

func TestWhatChunksSurvive(t *testing.T) {
	const usual = "every chunk survives the loss of 2 chunkservers or 1 machine"
	for name, tc := range map[string]struct {
		change func(*staged)
		want   string
	}{
		"one rack":          {func(*staged) {}, usual},
		"an unused rack":    {func(c *staged) { c.Margin.OneRack = false }, usual + ", but not of a rack"},
		"an old count":      {func(c *staged) { c.RepairsScanned = false }, usual + " (at the last count)"},
		"a single replica":  {func(c *staged) { c.Margin = &client.Margin{} }, "some chunks do not survive the loss of a chunkserver"},
		"a missing chunk":   {func(c *staged) { c.Missing = 1 }, ""},
		"no count":          {func(c *staged) { c.RepairsCounted = false }, ""},
		"an earlier leader": {func(c *staged) { c.Margin = nil }, ""},
	} {
		c := healthy()
		c.RepairsScanned, c.Margin = true, &client.Margin{Chunkservers: 2, Machines: 1, OneRack: true}
		tc.change(c)
		if v := c.judge(); v.Survives != tc.want || !strings.Contains(v.String(), tc.want) {
			t.Errorf("%s: the sentence is %q, want %q: %v", name, v.Survives, tc.want, v)
		}
	}
}

func TestPromiseWithoutRacksAssumesSeparateHosts(t *testing.T) {
	for margin, want := range map[client.Margin]bool{
		{Chunkservers: 2, Machines: 2, OneRack: true}: true,
		{Chunkservers: 2, OneRack: true}:              false,
		{Chunkservers: 2, Machines: 2, Racks: 1}:      false,
	} {
		c := healthy()
		c.RepairsScanned, c.Margin = true, &margin
		if line := c.judge().String(); strings.Contains(line, SeparateHostsHint) != want {
			t.Errorf("with the margin %v, health says %s", margin, line)
		}
	}
}
