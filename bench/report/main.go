// Command report measures one commit, and rewrites the tables in docs/reference/performance.md and
// in the README. Run it with `make bench ONLY=report`; bench/README.md lists what it needs.
//
// It keeps the results of each part in out/report/COMMIT, so a run that has failed continues where
// it stopped.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func pages() []string { return []string{"docs/reference/performance.md", "README.md"} }

func main() {
	dfs := flag.String("dfs", "bin/dfs", "the dfs binary under test")
	from := flag.String("from", "", "measure nothing, and take the results from this `directory`")
	only := flag.String("section", "", "files, for only the tables of small files, or rest, for only the others")
	flag.Parse()
	if err := run(*dfs, *from, *only); err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

func run(dfs, dir, only string) (err error) {
	chosen := slices.DeleteFunc(sections(), func(s section) bool { return only != "" && s.name != only })
	if len(chosen) == 0 {
		return fmt.Errorf("there is no section %q", only)
	}
	if dir == "" {
		var parts []part
		for _, s := range chosen {
			parts = append(parts, s.parts...)
		}
		if dir, err = measure(dfs, parts); err != nil {
			return err
		}
	}
	for _, s := range chosen {
		if err := s.report(dir); err != nil {
			return err
		}
	}
	return nil
}

// report rewrites a section's blocks from the results in dir.
func (s section) report(dir string) error {
	f := newFigures()
	for _, p := range s.parts {
		if err := p.load(dir, f); err != nil {
			return fmt.Errorf("%s: %w", p.file(dir), err)
		}
	}
	blocks := s.blocks(f)
	if len(f.missing) > 0 {
		return fmt.Errorf("the results in %s lack these figures:\n  %s", dir, strings.Join(f.missing, "\n  "))
	}
	for _, page := range pages() {
		if err := rewrite(page, blocks); err != nil {
			return fmt.Errorf("%s: %w", page, err)
		}
	}
	return nil
}

// measure runs the parts that have no results for this commit yet, and returns their directory.
func measure(dfs string, parts []part) (string, error) {
	for _, program := range []string{"mfsmaster", "mfschunkserver", "mfsmount", "weed", "mvn"} {
		if _, err := exec.LookPath(program); err != nil {
			return "", err
		}
	}
	described, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		return "", fmt.Errorf("git describe: %w", err)
	}
	commit := strings.TrimSpace(string(described))
	if strings.HasSuffix(commit, "-dirty") {
		return "", errors.New("commit your changes first, because the page names the commit that it measures")
	}
	dir := filepath.Join("out", "report", commit)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	for _, p := range parts {
		if _, err := os.Stat(p.file(dir)); err == nil {
			continue
		}
		fmt.Println("==", p.name)
		if err := p.measure(dir, dfs); err != nil {
			return "", fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return dir, nil
}
