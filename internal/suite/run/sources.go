package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// gitFiles runs a git command that lists files.
func gitFiles(ctx context.Context, command string, args ...string) ([]string, error) {
	cmd := exec.CommandContext(ctx, "git", append([]string{command, "-z"}, args...)...)
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", command, err, strings.TrimSpace(complaint.String()))
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}

// hashSources identifies the contents of the working tree, whether they are committed or not. It
// includes the manual, because tests read that too.
func hashSources(ctx context.Context) (string, error) {
	names, err := gitFiles(ctx, "ls-files", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return "", err
	}
	slices.Sort(names)
	sum := sha256.New()
	for _, name := range names {
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) { // its removal is not committed yet
			continue
		} else if err != nil {
			return "", err
		}
		fmt.Fprintf(sum, "%q %d %s", name, len(text), text)
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil)), nil
}

// changedPackages returns the packages with files that differ from a commit. A file outside them,
// such as test data or a package without tests, counts for the nearest one above it.
func changedPackages(ctx context.Context, all []*pkg, commit string) ([]*pkg, error) {
	edited, err := gitFiles(ctx, "diff", "--name-only", "--no-renames", "--relative", commit, "--")
	if err != nil {
		return nil, err
	}
	added, err := gitFiles(ctx, "ls-files", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	changed := map[string]bool{}
	for _, name := range slices.Concat(edited, added) {
		for name != "." && !slices.ContainsFunc(all, func(p *pkg) bool { return p.dir == name }) {
			name = filepath.Dir(name)
		}
		changed[name] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(p *pkg) bool { return !changed[p.dir] }), nil
}
