// Command report runs 'go test' with the given arguments. It prints a line for each package, the
// output of failed tests, and the slowest tests, which are candidates for suite.Long. Time alone
// never fails a run.
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// slowestShown is how many tests the summary lists.
const slowestShown = 10

func main() {
	cmd := exec.Command("go", append([]string{"test", "-json"}, os.Args[1:]...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		err = errors.Join(summarize(events, os.Stdout), cmd.Wait())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "go test:", err)
		os.Exit(1)
	}
}

// event is a line of 'go test -json' (go doc test2json).
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func summarize(events io.Reader, w io.Writer) error {
	output := map[string]map[string]string{} // by package and top-level test, until that has passed
	var passed []event
	skipped := 0
	lines := bufio.NewScanner(events)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			fmt.Fprintln(w, lines.Text())
			continue
		}
		if output[e.Package] == nil {
			output[e.Package] = map[string]string{}
		}
		held := output[e.Package]
		test, _, sub := strings.Cut(e.Test, "/")
		switch {
		case e.Action == "build-output":
			fmt.Fprint(w, e.Output)
		case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			held[test] += e.Output
		case sub:
		case e.Action == "pass" && test == "":
			fmt.Fprintf(w, "ok    %-36s %5.1fs\n", e.Package, e.Elapsed)
		case e.Action == "fail" && test == "": // what is left has failed, or was cut short by a panic
			for _, name := range slices.Backward(slices.Sorted(maps.Keys(held))) {
				fmt.Fprint(w, held[name])
			}
		case e.Action == "pass":
			passed = append(passed, e)
			delete(held, test)
		case e.Action == "skip" && test != "":
			skipped++
			delete(held, test)
		}
	}
	slices.SortStableFunc(passed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	fmt.Fprintf(w, "\n%d tests passed and %d were skipped. The slowest:\n", len(passed), skipped)
	for _, e := range passed[:min(slowestShown, len(passed))] {
		fmt.Fprintf(w, "%6.1fs  %s %s\n", e.Elapsed, e.Package, e.Test)
	}
	return lines.Err()
}
