package main

import (
	"os"
	"slices"
	"strings"

	"dfs/internal/suite"
)

// A record lists the tests that the short tier has run in full, so that a run of all tests on the
// same code can leave them out.

// coverage maps the name of a top-level test to whether it ran in full, in every package that has a
// test of that name.
type coverage map[string]bool

// saysReduced reports whether a test's output shows that it runs fewer cases in the short tier. The
// property tests of package rapid always do.
func saysReduced(output string) bool {
	return strings.Contains(output, suite.Reduced) || strings.Contains(output, "[rapid] OK")
}

func (c coverage) note(test string, full bool) {
	before, seen := c[test]
	c[test] = full && (before || !seen)
}

// pattern returns a regular expression for the flag -skip that matches the tests that ran in full.
func (c coverage) pattern() string {
	var names []string
	for name, full := range c {
		if full {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return "^(" + strings.Join(names, "|") + ")$"
}

// save writes the pattern to the file that DFS_TEST_RECORD names, if any.
func (c coverage) save() error {
	if file := os.Getenv("DFS_TEST_RECORD"); file != "" {
		return os.WriteFile(file, []byte(c.pattern()), 0o644)
	}
	return nil
}
