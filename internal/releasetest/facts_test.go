package releasetest

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// facts describe a release as named lines of text, which are easy to read and compare.
type facts map[string]string

// parseFacts reads what String wrote.
func parseFacts(text string) (facts, error) {
	f := facts{}
	for line := range strings.Lines(text) {
		name, rest, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if !ok {
			return nil, fmt.Errorf("line %q has no tab", line)
		}
		f[name] = rest
	}
	return f, nil
}

// String writes a line for each name, in order: the name, a tab, and the rest.
func (f facts) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(f)) {
		b.WriteString(name + "\t" + f[name] + "\n")
	}
	return b.String()
}

// lost lists the facts that were removed or changed.
func (f facts) lost(now facts) []string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(f)) {
		switch line, ok := now[name]; {
		case !ok:
			all = append(all, name+" is gone")
		case line != f[name]:
			all = append(all, name+" was\n\t\t"+f[name]+"\n\tand is\n\t\t"+line)
		}
	}
	return all
}

// added lists the new facts.
func (f facts) added(now facts) []string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if _, ok := f[name]; !ok {
			all = append(all, name+" is new")
		}
	}
	return all
}

// kept reads one kind of facts for all releases.
func kept(t *testing.T, suffix string) map[string]facts {
	t.Helper()
	files, err := filepath.Glob("testdata/*" + suffix)
	if err != nil || len(files) == 0 {
		t.Fatalf("no release is kept in testdata/*%s (%v)", suffix, err)
	}
	all := map[string]facts{}
	for _, file := range files {
		f, err := parseFacts(string(mustRead(t, file)))
		if err != nil || len(f) == 0 {
			t.Fatalf("%s has %d facts, %v", file, len(f), err)
		}
		all[strings.TrimSuffix(filepath.Base(file), suffix)] = f
	}
	return all
}

// mustKeep compares a release's interface with the current one. Intentional changes are listed,
// with their reasons, in testdata/RELEASE.changed.
func mustKeep(t *testing.T, release string, was, now facts) {
	t.Helper()
	was = maps.Clone(was)
	path := "testdata/" + release + ".changed"
	if _, err := os.Stat(path); err == nil {
		changed, err := parseFacts(string(mustRead(t, path)))
		if err != nil {
			t.Fatal(err)
		}
		for name := range changed {
			if old, ok := was[name]; ok && old == now[name] {
				t.Errorf("%s: %s has not changed", path, name)
			}
			delete(was, name)
		}
	}
	if lost := was.lost(now); len(lost) > 0 {
		t.Errorf("what was written for %s no longer works, or means something else:\n%s", release, strings.Join(lost, "\n"))
	}
}

func TestFacts(t *testing.T) {
	was := facts{`"/a"`: "1", `"/b\xff\n"`: "2", `"/c"`: "3"}
	parsed, err := parseFacts(was.String())
	if err != nil || !maps.Equal(parsed, was) {
		t.Errorf("written and read it is %q, %v", parsed, err)
	}
	is := facts{`"/a"`: "1", `"/c"`: "4", `"/d"`: "5"}
	if got, want := was.lost(is), []string{`"/b\xff\n" is gone`, "\"/c\" was\n\t\t3\n\tand is\n\t\t4"}; !slices.Equal(got, want) {
		t.Errorf("lost are %q, want %q", got, want)
	}
	if got, want := was.added(is), []string{`"/d" is new`}; !slices.Equal(got, want) {
		t.Errorf("added are %q, want %q", got, want)
	}
}
