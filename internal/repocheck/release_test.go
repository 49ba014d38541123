//go:build !race

package repocheck

import (
	"bytes"
	"regexp"
	"testing"
)

// TestReleaseNumbers compares each copy of the next release's number with the changelog. The script
// internal/releasetest/keep lists the steps of a release.
func TestReleaseNumbers(t *testing.T) {
	const number = `(\d+\.\d+\.\d+)`
	r := load(t)
	headings := regexp.MustCompile(`(?m)^## `+number+` \((\w+)`).FindAllSubmatch(r.read(t, "CHANGELOG.md"), 2)
	if len(headings) < 2 || string(headings[0][2]) != "unreleased" || bytes.Equal(headings[0][1], headings[1][1]) {
		t.Fatal(`CHANGELOG.md must begin with a section "NUMBER (unreleased)", whose number no release has`)
	}
	next := string(headings[0][1])
	var found []finding
	for _, place := range []struct{ file, before string }{
		{"internal/dfs/release.go", `const Release = "`},
		{"tools/packages/main.go", `const nextRelease = "`},
		{"deploy/helm/dfs/Chart.yaml", "version: "},
		{"deploy/helm/dfs/Chart.yaml", "appVersion: "},
		{"deploy/helm/dfs/values.yaml", "localhost/dfs:"},
		{"deploy/manifests/dfs.yaml", "localhost/dfs:"},
		{"docs/guide/kubernetes.md", "localhost/dfs:"},
		{"tools/kubernetes/run", "-version "},
		{"tools/kubernetes/boot", "localhost/dfs:"},
		{"tools/kubernetes/test.sh", "localhost/dfs:"},
		{"tools/kubernetes/test.sh", "tags=("},
	} {
		matches := regexp.MustCompile(regexp.QuoteMeta(place.before)+number).FindAllSubmatch(r.read(t, place.file), -1)
		if len(matches) == 0 {
			found = append(found, finding{place.file, "no number follows " + place.before})
		}
		for _, m := range matches {
			if string(m[1]) != next {
				found = append(found, finding{place.file, string(m[0])})
			}
		}
	}
	report(t, "programs, packages and images must have the number of the next release, "+next+":", found)
}
