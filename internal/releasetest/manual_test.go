package releasetest

import (
	"iter"
	"regexp"
	"strings"
	"testing"
)

// TestManual checks that the manual still has the metrics, routes and JSON fields of the last
// release's. The tests of cmd/dfs and gateway hold the programs to its metrics and routes, and
// TestCommands compares the output of the commands that it runs.
func TestManual(t *testing.T) {
	now := manual(t)
	for name, was := range kept(t, ".manual") {
		mustKeep(t, name, was, now)
	}
}

// manual records the names in the manual's tables.
func manual(t *testing.T) facts {
	all := facts{}
	prefix := ""
	for column, name := range codeInTables(t, "reference/metrics.md") {
		if start, isHeader := strings.CutSuffix(name, "…"); isHeader {
			prefix = start
		} else if column == 1 {
			name, labels, _ := strings.Cut(strings.TrimSuffix(name, "}"), "{")
			all["metric "+prefix+name] = "labels: " + labels
		}
	}
	for column, name := range codeInTables(t, "admin/gateway.md") {
		if column == 1 && strings.HasPrefix(name, "/") {
			all["route "+name] = "there"
		}
	}
	for _, name := range codeInTables(t, "reference/json.md") {
		if fieldName.MatchString(name) {
			all["field "+name] = "there"
		}
	}
	return all
}

var (
	codeSpan  = regexp.MustCompile("`([^`]+)`")
	fieldName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
)

// codeInTables yields the code spans in a page's tables, with their columns, counted from 1.
func codeInTables(t *testing.T, page string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for line := range strings.Lines(string(mustRead(t, "../../docs/"+page))) {
			if !strings.HasPrefix(line, "|") {
				continue
			}
			for column, cell := range strings.Split(line, "|") {
				for _, m := range codeSpan.FindAllStringSubmatch(cell, -1) {
					if !yield(column, m[1]) {
						return
					}
				}
			}
		}
	}
}
