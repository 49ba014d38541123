package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// figures are the results of a run. A lookup that fails returns zeros and is noted in missing, so
// that one message can name all gaps.
type figures struct {
	origin     origin
	rows       map[rowKey]row
	attributes map[string][]float64 // by "TEST KEY"
	missing    []string
}

// origin says what was measured, and where. A part that was repeated has a later commit.
type origin struct {
	commits []string
	machine machine
}

type machine struct {
	CPU  string
	CPUs int
}

func (o origin) String() string {
	return fmt.Sprintf("commit %s, on %d cores (%s)", strings.Join(o.commits, " or "), o.machine.CPUs, o.machine.CPU)
}

type rowKey struct{ part, row, system string }

// A row is a result of the command bench.
type row struct {
	Row, System string
	Value, Base float64 // medians
	Spread      float64 // of its ratio
	Values      []float64
	PerFile     struct{ Calls, Commits float64 } `json:"per_file"`
}

func newFigures() *figures {
	return &figures{rows: map[rowKey]row{}, attributes: map[string][]float64{}}
}

func (f *figures) addRows(part string, text []byte) error {
	var file struct {
		machine
		Commit  string
		Results []row
	}
	if err := json.Unmarshal(text, &file); err != nil {
		return err
	}
	if len(f.rows) > 0 && file.machine != f.origin.machine {
		return fmt.Errorf("these results are from %+v, but others are from %+v", file.machine, f.origin.machine)
	}
	f.origin.machine = file.machine
	if !slices.Contains(f.origin.commits, file.Commit) {
		f.origin.commits = append(f.origin.commits, file.Commit)
	}
	for _, r := range file.Results {
		f.rows[rowKey{part, r.Row, r.System}] = r
	}
	return nil
}

// addAttributes reads the lines that testing.T.Attr prints.
func (f *figures) addAttributes(output string) error {
	for _, match := range regexp.MustCompile(`(?m)^=== ATTR +(\S+ \S+) (.*)$`).FindAllStringSubmatch(output, -1) {
		value, err := strconv.ParseFloat(match[2], 64)
		if err != nil {
			return err
		}
		f.attributes[match[1]] = append(f.attributes[match[1]], value)
	}
	return nil
}

func (f *figures) row(part, name, system string) row {
	r := f.rows[rowKey{part, name, system}]
	if len(r.Values) == 0 {
		f.missing = append(f.missing, fmt.Sprintf("%s: %s %s", part, name, system))
		r.Values = []float64{0}
	}
	return r
}

// attribute returns the values that a test and its subtests have reported for a key.
func (f *figures) attribute(test, key string) (values []float64) {
	for name, list := range f.attributes {
		if t, k, _ := strings.Cut(name, " "); k == key && strings.HasPrefix(t+"/", test+"/") {
			values = append(values, list...)
		}
	}
	if len(values) == 0 {
		f.missing = append(f.missing, test+" "+key)
		return []float64{0}
	}
	return values
}

func (f *figures) least(test, key string) float64 { return slices.Min(f.attribute(test, key)) }
