package main

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestNumber(t *testing.T) {
	for v, want := range map[float64]string{0: "0.00", 0.034: "0.03", 0.999: "1.0", 9.96: "10", 226: "230", 999: "1,000", 1_234_567: "1,200,000"} {
		if got := number(v); got != want {
			t.Errorf("%v is %q, want %q", v, got, want)
		}
	}
}

func TestComparisonIsWithTheBestPeer(t *testing.T) {
	f := newFigures()
	for system, value := range map[string]float64{"dfs": 30, "plain": 90, "slow": 20, "fast": 40} {
		f.rows[rowKey{"p", "r", system}] = row{Value: value, Spread: value / 1000, Values: []float64{value}}
	}
	for peers, want := range map[string]string{"slow": "| 20 | 1.50 | ±3 % |\n", "fast slow": "| 40 | 20 | **0.75** | ±3 % |\n"} {
		table, losses := f.compare([]peerRow{{"Read", "p", "r"}}, []string{"dfs", "plain"}, strings.Fields(peers))
		if !strings.HasSuffix(table, "| Read | 30 | 90 "+want) || losses != strings.Count(peers, "fast") {
			t.Errorf("%d losses against %s:\n%s", losses, peers, table)
		}
	}
}

func TestFigures(t *testing.T) {
	f := newFigures()
	check(t, f.addAttributes("=== ATTR  TestA/x kept 0.9\nok\n=== ATTR  TestA kept 1\n=== ATTR  TestAB kept 0.1\n=== ATTR  TestA wait 0.2\n"))
	check(t, f.addRows("p", []byte(`{"commit": "a", "results": [{"row": "r", "value": 2, "values": [2]}]}`)))
	if kept, r := f.least("TestA", "kept"), f.row("p", "r", ""); kept != 0.9 || r.Value != 2 || f.missing != nil {
		t.Errorf("got %v and %v; missing: %q", kept, r, f.missing)
	}
	f.least("TestB", "kept")
	if f.row("q", "r", ""); len(f.missing) != 2 {
		t.Errorf("missing: %q, want two", f.missing)
	}
	check(t, f.addRows("q", []byte(`{"commit": "b"}`)))
	check(t, f.addRows("r", []byte(`{"commit": "a"}`)))
	if got, want := f.origin.String(), "commit a or b, on 0 cores ()"; got != want {
		t.Errorf("the origin is %q, want %q", got, want)
	}
	if f.addRows("s", []byte(`{"commit": "a", "cpus": 4}`)) == nil {
		t.Error("the results of two machines were mixed")
	}
}

func TestRewrite(t *testing.T) {
	const a, b, end = "<!-- generated: a -->\n", "<!-- generated: b -->\n", "<!-- end -->\n"
	for old, want := range map[string]string{
		a + "old\n" + end + "text\n" + a + end: a + "$1\n" + end + "text\n" + a + "$1\n" + end,
		a + "text\n" + a + end:                 a + "text\n" + a + end,
		a + end + b + "old\n" + end:            a + "$1\n" + end + b + "old\n" + end,
	} {
		page := filepath.Join(t.TempDir(), "page.md")
		check(t, os.WriteFile(page, []byte(old), 0o644))
		err := rewrite(page, map[string]string{"a": "$1\n"})
		if got, _ := os.ReadFile(page); string(got) != want || (err != nil) != (want == old) {
			t.Errorf("%q became %q: %v", old, got, err)
		}
	}
}

func TestPagesHaveEachBlock(t *testing.T) {
	var names []string
	for _, page := range pages() {
		text, err := os.ReadFile("../../" + page)
		check(t, err)
		for _, match := range regexp.MustCompile(generatedBlock).FindAllStringSubmatch(string(text), -1) {
			names = append(names, match[2])
		}
	}
	slices.Sort(names)
	var want []string
	for _, s := range sections() {
		want = slices.AppendSeq(want, maps.Keys(s.blocks(newFigures())))
	}
	if slices.Sort(want); !slices.Equal(names, want) {
		t.Errorf("the pages have the blocks %q, want %q", names, want)
	}
}
