package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/suite"
)

func TestMain(m *testing.M) {
	if os.Args[0] == initName {
		main()
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func anyLabel(string) bool { return true }

func TestTestsOf(t *testing.T) {
	f, err := parser.ParseFile(token.NewFileSet(), "", `package p
func TestMain(m *testing.M) {}
func Testament() {}
func TestPlain(t *testing.T) { suite.Long(t) }
func TestSeeded(t *testing.T) { outer(t) }
func outer(t *testing.T) { inner(t); outer(t) }
func inner(t *testing.T) { suite.Effort[int64](1, 2) }
func TestFetches(t *testing.T) { suite.Need(t, suite.Downloads) }
func (rig) TestMethod() {}
func FuzzIt(f *testing.F) {}
func ExampleCompiled() {}
func ExampleRun() {
	// Output:
}`, parser.ParseComments)
	must(t, err)
	want := []test{{name: "TestPlain"}, {name: "TestSeeded", soaks: true}, {name: "TestFetches", downloads: true}, {name: "FuzzIt"}, {name: "ExampleRun"}}
	if got := testsOf([]*ast.File{f}); !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

func TestEachTestIsInOneShard(t *testing.T) {
	p := &pkg{dir: "p"}
	for i := range 3*shardSize + 1 {
		p.tests = append(p.tests, test{name: fmt.Sprint("Test", i), soaks: i%7 == 0})
	}
	for _, m := range slices.Concat(tiers()["test"], tiers()["check"]) {
		runs := map[test]int{}
		for _, j := range plan(m, []*pkg{p}, anyLabel) {
			if len(j.tests) > shardSize {
				t.Errorf("%v is too large", j)
			}
			for _, test := range j.tests {
				runs[test]++
			}
		}
		for _, test := range p.tests {
			if runs[test] != 1 {
				t.Errorf("%s runs %s %d times", m.name, test.name, runs[test])
			}
		}
	}
}

func TestSchedule(t *testing.T) {
	for _, c := range []struct {
		tier           string
		duration, took time.Duration
		processes, ran int
	}{
		{"soak", -1, 3 * time.Minute, 1, 3},
		{"soak", -1, 2 * time.Minute, 2, 3},
		{"soak", 0, 0, 2, 0},
		{"later", time.Second, time.Minute, 2, 2},
		{"later", time.Hour, 2 * time.Minute, 2, 3},
		{"check", time.Second, 2 * time.Minute, 2, 3},
		{"soak", 150 * time.Second, 3 * time.Minute, 2, 6}, // nothing starts after the end
	} {
		bubble.Test(t, func(t *testing.T) {
			began, seeds := time.Now(), make(chan uint64, 100)
			jobs := options{tier: c.tier, duration: c.duration}.schedule(slices.Repeat([]job{{mode: mode{soak: true}}}, 3))
			must(t, inParallel(t.Context(), c.processes, jobs, func(_ context.Context, j job) error {
				time.Sleep(time.Minute)
				if seeds <- j.seed; j.seed == 0 {
					t.Error("a job of the soak tier has no new seed")
				}
				return nil
			}))
			if len(seeds) != c.ran || time.Since(began) != c.took {
				t.Errorf("%+v: %d jobs have taken %v", c, len(seeds), time.Since(began))
			}
		})
	}
}

func TestHistory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "history")
	p := &pkg{dir: "p", tests: []test{{name: "TestA", soaks: true}, {name: "TestB", soaks: true}, {name: "TestC", soaks: true}}}
	jobs := plan(tiers()["soak"][0], []*pkg{p}, anyLabel)
	for i, step := range []struct {
		job          int
		seed         uint64
		fails        bool
		skipped      map[string]string
		next, prints string
	}{
		{job: 0, seed: 7, fails: true, next: "TestB", prints: "not run yet:\n  soak p TestB TestC\n"},
		{job: 2, seed: 1, skipped: map[string]string{"TestC/sub": "needs root"}, next: "TestB", prints: "soak p TestC needs root"},
		{job: 1, seed: 1, next: "TestA", prints: "1 have passed at c2, and 0 at another"},
		{job: 0, seed: 8, next: "TestC", prints: "make soak ONLY='soak p TestA$' SEED=7"},
		{job: 0, seed: 7, next: "TestC", prints: "1 have passed at c4, and 1 at another"},
		{job: 2, skipped: map[string]string{"TestC": suite.SoakReason}, next: "TestB", prints: "Of 2 selected tests of the soak tier, 0 have"},
	} {
		h, r := &history{file: file, commit: fmt.Sprint("c", i)}, &result{job: jobs[step.job], skipped: step.skipped}
		if r.seed = step.seed; step.fails {
			r.failed = r.tests
		}
		must(t, h.add(r, time.Unix(int64(i), 0)))
		sorted := slices.Clone(jobs)
		if h.sort(sorted); sorted[0].tests[0].name != step.next {
			t.Errorf("after step %d, %v is next, want %s", i, sorted[0], step.next)
		}
		var out strings.Builder
		h.print(&out, jobs)
		mustContain(t, out.String(), step.prints)
	}
}

// No way to fail, or not to run, may pass for a success.
func TestOutcomes(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.NoRace(t)
	source := func(text string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte(`package p; import ("syscall"; "testing"); var exit = syscall.Exit; ` + text)}
	}
	t.Chdir(t.TempDir())
	must(t, os.CopyFS(".", fstest.MapFS{
		"go.mod": {Data: []byte("module m\ngo 1.27\n")},
		"a/p/p_test.go": source(`
			func TestPasses(t *testing.T) { t.Log("noise") }
			func TestFails(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("the cause") }) }
			func TestLacks(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Skip("` + suite.SkipPrefix + `needs luck") }) }
			func TestHides(t *testing.T) { t.Skip("` + suite.SkipPrefix + suite.SoakReason + `") }
			func TestHidesLater(t *testing.T) { t.Skip("` + suite.SkipPrefix + suite.LaterReason + `") }
			func TestSkips(t *testing.T) { t.Skip("why not") }
			func TestPanics(t *testing.T) { go panic("the crash"); select {} }
			func TestExits(t *testing.T) { exit(0) }
			func TestChildRaces(t *testing.T) { println("WARNING: DATA RACE") }
			func TestLast(t *testing.T) {}`),
		"b/p/p_test.go": source(`func TestMain(m *testing.M) { m.Run(); println("the leak"); exit(1) }; func TestLeaks(t *testing.T) {}`),
		"c/p/p_test.go": source(`func TestTypo(t *testing.T) { typo() }`),
		"d/p/p_test.go": {Data: []byte(`package p; import ("os/exec"; "testing")
			func TestDaemonRaces(t *testing.T) { exec.Command("sh", "-c", "eval $GORACE; echo WARNING: DATA RACE > ${log_path?}.$$").Run() }`)},
	}))
	for _, c := range []struct {
		flags  string
		passes bool
		prints []string
	}{
		{"-only=Passes|Lacks", true, []string{"2 tests passed", "1  needs luck"}},
		{"-only=Lacks -may-lack=nothing", false, []string{"needs luck, which this machine must have"}},
		{"-only=Passes|Fails -seed=5", false, []string{"1 tests passed", "the cause", "DFS_TEST_SEED=5 go test", "'^(TestFails)$'"}},
		{"-only=Hides", false, []string{"'make soak' does not find it", "'make later' does not find it"}},
		{"-only=Skips", false, []string{"without package suite"}},
		{"-only=Panics|Last", false, []string{"the crash", "(TestPanics|TestLast)"}},
		{"-only=ChildRaces", false, []string{"a data race"}},
		{"-only=DaemonRaces", false, []string{"a data race"}},
		{"-only=Exits", false, []string{"(TestExits)"}},
		{"-only=Passes|Leaks", false, []string{"1 tests passed", "the leak"}},
		{"-only=Typo", false, []string{"undefined: typo"}},
		{"-only=Absent", false, []string{"no test of 'make test' matches"}},
	} {
		var out strings.Builder
		err := run(t.Context(), parseOptions(strings.Fields(c.flags+" test")), &out)
		if (err == nil) != c.passes || strings.Contains(out.String(), "noise") {
			t.Errorf("%s: %v\n%s", c.flags, err, &out)
		}
		mustContain(t, fmt.Sprint(&out, err), c.prints...)
	}
}

func TestNothingOutlivesItsJob(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.Namespaces, "mount", "setsid")
	dir := t.TempDir()
	// The output ends only when the daemon does.
	script := `mount -t tmpfs none "$0" && touch "$0/file" && setsid -f sleep 3600`
	if out, err := confined(t.Context(), false, []string{"sh", "-c", script, dir}).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if _, err := os.Stat(dir + "/file"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the job's mount has stayed: %v", err)
	}
}
