package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/suite"
)

func TestBothPartsRunAllOfCheck(t *testing.T) {
	tests := []test{{name: "TestNow"}, {name: "TestLater", deferred: true}, {name: "BenchmarkIt"}}
	packages := []*pkg{{dir: "master", tests: tests}, {dir: "other", tests: tests}}
	run := func(names ...string) (labels []string) {
		for _, name := range names {
			for _, m := range tiers()[name] {
				for _, j := range plan(m, packages, anyLabel) {
					for _, t := range j.tests {
						if !j.defers || !t.deferred {
							labels = append(labels, j.label(t.name))
						}
					}
				}
			}
		}
		slices.Sort(labels)
		return labels
	}
	if parts, whole := run("ci", "later"), run("check"); !slices.Equal(parts, whole) {
		t.Errorf("the parts run %q, want %q", parts, whole)
	}
}

// Each test of this module notes in a file that it has run.
func TestRunsContinue(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	suite.Need(t, "git")
	t.Setenv(suite.CIVariable, "")
	source := func(text string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte(`package p; import ("os"; "testing")
			func ran(t *testing.T) { os.WriteFile("../out/ran/"+t.Name(), nil, 0o644) }
			func has(name string) bool { _, err := os.Stat("../out/"+name); return err == nil }
			var suite = struct{ Later func(*testing.T) }{func(t *testing.T) {
				if testing.Short() || os.Getenv("` + suite.CIVariable + `") != "" { t.Skip("` + suite.SkipPrefix + suite.LaterReason + `") }
			}}
			` + text)}
	}
	t.Chdir(t.TempDir())
	must(t, os.CopyFS(".", fstest.MapFS{
		"go.mod": {Data: []byte("module m\ngo 1.27\n")}, ".gitignore": {Data: []byte("/out\n")},
		"a/p_test.go": source(`
			func TestScaled(t *testing.T) { ran(t); t.Run("sub", func(t *testing.T) { t.Log("` + suite.FewerCases + `") }) }
			func TestRapid(t *testing.T) { ran(t); t.Log("[rapid] OK, passed 20 tests") }
			func TestRows(t *testing.T) { ran(t); t.Run("sub", suite.Later) }
			func TestFails(t *testing.T) { suite.Later(t); ran(t); if !has("fixed") { t.Fail() } }
			func TestLacks(t *testing.T) { suite.Later(t); ran(t); if !has("luck") { t.Skip("` + suite.SkipPrefix + `needs luck") } }`),
		"b/p_test.go": source(`func TestWhole(t *testing.T) { ran(t) }`),
	}))
	const commit = "git add -A && git -c user.name=t -c user.email=t@localhost -c commit.gpgsign=false commit -qm m"
	for _, step := range []struct {
		before, args string
		passes       bool
		ran, prints  string
	}{
		{"git init -q", "-seed=2 test", true, "Rapid Rows Scaled Whole", ""},
		{"", "-only=full.b ci", true, "Whole", ""},
		{"rm -r out/outcomes", "test", true, "Rapid Rows Scaled Whole", ""},
		{"", "ci", true, "Rapid Rows Scaled", ""},
		{"", "-for=0 later", false, "", "3 have not run"},
		{"", "later", false, "Fails Lacks Rows", "full a TestFails has failed"},
		{"touch out/fixed", "later", false, "Fails Lacks", "full a TestLacks needs luck"},
		{"touch out/luck", "later", true, "Lacks", "All 3"},
		{commit, "-for=0 later", true, "", "All 3"},
		{"rm out/fixed", "-only=full.*Fails check", false, "Fails", ""},
		{"", "-for=0 later", false, "", "1 have not passed"},
		{"", "-changed=1 test", true, "", "No selected test"},
		{"mkdir b/testdata && touch b/testdata/new", "-changed=1 test", true, "Whole", ""},
		{"", "-for=0 later", false, "", "3 have not run"},
		{commit, "-changed=HEAD~ test", true, "Whole", ""},
		{"", "-changed=typo test", false, "", "typo"},
	} {
		if out, err := exec.Command("sh", "-ec", "rm -rf out/ran; mkdir -p out/ran; "+step.before).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", step.before, err, out)
		}
		var out strings.Builder
		err := run(t.Context(), parseOptions(strings.Fields("-only=^(short|full) "+step.args)), &out)
		notes, listErr := os.ReadDir("out/ran")
		must(t, listErr)
		var ran []string
		for _, note := range notes {
			ran = append(ran, strings.TrimPrefix(note.Name(), "Test"))
		}
		if (err == nil) != step.passes || strings.Join(ran, " ") != step.ran {
			t.Fatalf("%+v: ran %v: %v\n%s", step, ran, err, &out)
		}
		mustContain(t, fmt.Sprint(&out, err), step.prints)
	}
}

func TestBuildProgress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		go func() {
			defer w.Close()
			for _, command := range []string{"compile -o a -p fmt", "link -o b", "compile -o c -p m/p -lang", "compile -o d -p m/q"} {
				time.Sleep(progressInterval / 3)
				fmt.Fprintln(w, "/go/"+command)
			}
		}()
		var lines []string
		p := buildProgress{say: func(line string) { lines = append(lines, line) }, began: time.Now(), binaries: 2}
		p.follow(r)
		if want := []string{"   15 s  1 packages compiled, 1 of 2 binaries linked; compiling m/p"}; !slices.Equal(lines, want) {
			t.Errorf("it says %q, want %q", lines, want)
		}
	})
}
