//go:build !race

package repocheck

import (
	"regexp"
	"testing"
)

// TestReleaseNumbers compares each copy of the release's number with the changelog. The script
// internal/compat/keep lists the steps of a release.
func TestReleaseNumbers(t *testing.T) {
	const number = `(\d+\.\d+\.\d+)`
	r := load(t)
	heading := regexp.MustCompile(`(?m)^## ` + number).FindSubmatch(r.read(t, "CHANGELOG.md"))
	if heading == nil {
		t.Fatal("CHANGELOG.md names no release")
	}
	newest := string(heading[1])
	var found []finding
	for _, place := range []struct{ file, before string }{
		{"internal/dfs/release.go", `const Release = "`},
		{"tools/packages/main.go", `const latestRelease = "`},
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
			if string(m[1]) != newest {
				found = append(found, finding{place.file, string(m[0])})
			}
		}
	}
	report(t, "programs, packages and images must have the number of the changelog's newest release, "+newest+":", found)
}
