package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestManifestsCommandLines parses each command line that the rendered chart gives to dfs.
func TestManifestsCommandLines(t *testing.T) {
	text, err := os.ReadFile("../../deploy/manifests/dfs.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	// The chart writes one argument on each line. Those of the sidecars begin with a flag.
	for _, list := range regexp.MustCompile(`(?:args:|command:\n +- dfs)\n((?: +- [a-z].*\n)(?: +- .*\n)*)`).FindAllStringSubmatch(string(text), -1) {
		var args []string
		for line := range strings.Lines(list[1]) {
			args = append(args, strings.Trim(strings.TrimPrefix(strings.TrimSpace(line), "- "), `"`))
		}
		c, rest, err := newRoot(processEnviron()).Find(args)
		if err == nil {
			err = c.ParseFlags(rest)
		}
		if err == nil {
			err = c.ValidateArgs(c.Flags().Args())
		}
		if err == nil {
			err = c.ValidateRequiredFlags()
		}
		if err != nil {
			t.Errorf("dfs %s: %v", strings.Join(args, " "), err)
			continue
		}
		found = append(found, c.CommandPath())
	}
	slices.Sort(found)
	if want := []string{"dfs csi controller", "dfs csi mount", "dfs csi node", "dfs csi ready", "dfs csi spare"}; !slices.Equal(found, want) {
		t.Errorf("the manifests run %q, want %q", found, want)
	}
}
