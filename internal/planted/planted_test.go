package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"dfs/internal/suite"
)

const root = "../.."

// A change that moves a check or renames a test must update the tables too. One that removes or
// merges code may delete the entries that it breaks, if their tests stay.
func TestTablesFitTheSources(t *testing.T) {
	suite.NoRace(t)
	bugs, err := readBugs(root, regexp.MustCompile(""))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writeOverlay(root, t.TempDir(), bugs); err != nil {
		t.Errorf("%v\nUpdate these entries. If their code is gone, delete them and keep their tests.", err)
	}
	tests := map[string]string{} // the sources, by package
	for _, b := range bugs {
		pkg, test, _ := strings.Cut(b.Test, " ")
		test, _, _ = strings.Cut(test, "/")
		if tests[pkg] == "" {
			tests[pkg] = readTests(t, pkg)
		}
		_, rest, found := strings.Cut(tests[pkg], "\nfunc "+test+"(")
		if body, _, _ := strings.Cut(rest, "\n}\n"); !found {
			t.Errorf("%s: %s has no %s", b.name, pkg, test)
		} else if strings.Contains(body, "\n\tsuite.Later(") {
			t.Errorf("%s: %s of %s is deferred, but must stay in CI", b.name, test, pkg)
		}
	}
}

func readTests(t *testing.T, pkg string) string {
	names, _ := filepath.Glob(filepath.Join(root, pkg, "*_test.go"))
	var all strings.Builder
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}

func TestVerdicts(t *testing.T) {
	suite.NoRace(t)
	suite.Long(t)
	const product = `package p
func clamp(n int) (m int) {
	defer limit(&m)
	m = max(n, 0)
	return max(m, 0)
}
func limit(n *int) { *n = min(*n, 9) }`
	const tests = `package p
import "testing"
func TestClamp(t *testing.T) { if clamp(-1) != 0 || clamp(10) != 9 { t.Error("out of range") } }
func TestBroken(t *testing.T) { t.Fail() }`
	const table = `
limit = {test = "p TestClamp", in = "p/p.go", old = "9", new = "99", says = "range"}
hidden = {test = "p TestClamp", in = "p/p.go", old = "max(n, 0)", new = "n"}
both = {test = "p TestClamp", in = "p/p.go", old = "max(n, 0)", new = "n", also = [{in = "p/p.go clamp", old = "max(m, 0)", new = "m"}]}
reason = {test = "p TestClamp", in = "p/p.go", old = "9", new = "99", says = "another"}
broken = {test = "p TestBroken", in = "p/p.go", old = "9", new = "99"}
broken2 = {test = "p TestBroken", in = "p/p.go", old = "9", new = "8"}
twice = {test = "p TestClamp", in = "p/p.go", old = "max", new = "min"}
syntax = {test = "p TestClamp", in = "p/p.go", old = "9", new = "nine"}`
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"go.mod": {Data: []byte("module m\ngo 1.27\n")}, "p/p.go": {Data: []byte(product)},
		"p/p_test.go": {Data: []byte(tests)}, tableDir + "/t.toml": {Data: []byte(table)},
	}); err != nil {
		t.Fatal(err)
	}
	for only, want := range map[string]string{
		"limit|both": "", "limit|hidden|reason": "missed 2 of 3", "broken": "fails without a bug",
		"twice": "stands 2 times", "syntax": "undefined: nine", "absent": "no bug", "broken|reason": "missed 1 of 3",
	} {
		tr := trial{root: dir, out: t.Output()}
		if err := tr.run(t.Context(), only); (err == nil) != (want == "") || err != nil && strings.Count(err.Error(), want) != 1 {
			t.Errorf("%s: %v, want %q", only, err, want)
		}
	}
}

func TestPlantedBugsAreFound(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.FUSE, suite.Ext4)
	t.Setenv(suite.SoakVariable, "") // the tests must find them as CI runs them
	t.Setenv(suite.SeedVariable, "")
	t.Setenv(suite.CIVariable, "1")
	tr := trial{root: root, out: t.Output()}
	if err := tr.run(t.Context(), ""); err != nil {
		t.Error(err)
	}
}
