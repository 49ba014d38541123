package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// tableDir has the tables of bugs, relative to the root of the repository.
const tableDir = "internal/planted/bugs"

// An edit replaces a piece of one function.
type edit struct {
	In  string // the file, and then the function's name if Old stands in several functions
	Old string // must stand exactly once in the bodies of those functions
	New string
}

// A bug is an entry of a table.
type bug struct {
	edit
	Also []edit // further edits, where a second check would hide the first
	Test string // the package's directory, and then the test that must fail, as for -run
	Says string // if not empty, a regular expression that the test's output must match

	name string // "TABLE: TITLE"
}

func (b *bug) edits() []edit { return append([]edit{b.edit}, b.Also...) }

// readBugs returns the bugs whose names match.
func readBugs(root string, only *regexp.Regexp) ([]bug, error) {
	tables, err := filepath.Glob(filepath.Join(root, tableDir, "*.toml"))
	if err != nil {
		return nil, err
	}
	var bugs []bug
	for _, table := range tables {
		text, err := os.ReadFile(table)
		if err != nil {
			return nil, err
		}
		var byTitle map[string]bug
		if err := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(&byTitle); err != nil {
			return nil, fmt.Errorf("%s: %w", table, err)
		}
		for _, title := range slices.Sorted(maps.Keys(byTitle)) {
			b := byTitle[title]
			b.name = strings.TrimSuffix(filepath.Base(table), ".toml") + ": " + title
			if only.MatchString(b.name) {
				bugs = append(bugs, b)
			}
		}
	}
	if len(bugs) == 0 {
		return nil, fmt.Errorf("no bug in %s matches %q", tableDir, only)
	}
	return bugs, nil
}
