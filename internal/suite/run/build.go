package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// progressInterval is the least time between two lines about a build.
const progressInterval = 15 * time.Second

// build builds the binaries of jobs that have the same build flags, and says how far it is. The go
// command does not link a binary again that is up to date.
func (e *executor) build(ctx context.Context, jobs []job, say func(line string)) error {
	p := buildProgress{say: say, began: time.Now()}
	byDir := map[string][]string{}
	for _, j := range jobs {
		if dir := filepath.Dir(e.binary(j)) + "/"; !slices.Contains(byDir[dir], "./"+j.pkg.dir) {
			byDir[dir] = append(byDir[dir], "./"+j.pkg.dir)
			p.binaries++
		}
	}
	flags := jobs[0].buildFlags()
	say(fmt.Sprintf("Building %d test binaries%s. With an empty build cache, that takes minutes.", p.binaries, strings.Join(append([]string{""}, flags...), " with ")))
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		args := slices.Concat([]string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", dir}, flags, byDir[dir])
		cmd := exec.CommandContext(ctx, "go", append(args, "-x")...)
		trace, err := cmd.StderrPipe()
		if err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		p.follow(trace)
		if err := cmd.Wait(); err != nil {
			out, _ := exec.CommandContext(ctx, "go", args...).CombinedOutput() // the errors without the trace
			return fmt.Errorf("the tests do not build: %w\n%s", err, out)
		}
	}
	return nil
}

// buildProgress counts the steps of a build.
type buildProgress struct {
	say                        func(line string)
	began                      time.Time
	said                       time.Duration // the time of the last line, since began
	compiled, linked, binaries int
}

var compileCommand = regexp.MustCompile(`/compile -o .*? -p (\S+)`)

// follow reads the commands that 'go test -x' prints, to their end.
func (p *buildProgress) follow(trace io.Reader) {
	for lines := bufio.NewReader(trace); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		if strings.Contains(line, "/link -o ") {
			p.linked++
		}
		if match := compileCommand.FindStringSubmatch(line); match != nil && match[1] != "main" {
			if elapsed := time.Since(p.began); elapsed >= p.said+progressInterval {
				p.said = elapsed
				p.say(fmt.Sprintf("%5.0f s  %d packages compiled, %d of %d binaries linked; compiling %s", elapsed.Seconds(), p.compiled, p.linked, p.binaries, match[1]))
			}
			p.compiled++
		}
	}
}
