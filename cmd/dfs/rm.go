package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"dfs/internal/dfserr"
)

// safelyLimit is how many files `rm -safely` removes without asking.
const safelyLimit = 100

func runRm(ctx context.Context, sh *shell, args []string) error {
	recursive := sh.opts.on("r") || sh.opts.on("R")
	force := sh.opts.on("f")
	if force {
		args = sh.dropUnmatched(ctx, args)
	}
	missing := func(o operand) error {
		if force {
			return nil
		}
		return failure(o.shown, fs.ErrNotExist)
	}
	return sh.eachOperand(ctx, args, false, missing, func(o operand) error {
		if o.path == "/" {
			return failuref(o.shown, "Operation not permitted: the root directory is never removed")
		}
		if last := path.Base(o.shown); last == "." || last == ".." {
			return failuref(o.shown, "Invalid argument: %s is never removed; name the directory", last)
		}
		if !o.isDir() {
			if err := sh.fs.Remove(ctx, o.path); err != nil {
				return err
			}
			sh.deleted(o)
			return nil
		}
		if !recursive {
			return failure(o.shown, dfserr.ErrIsDir)
		}
		if sh.opts.on("safely") {
			s, err := sh.summarize(ctx, o)
			if err != nil {
				return err
			}
			if s.files > safelyLimit && !sh.confirm(ctx, fmt.Sprintf("Proceed deleting %d files?", s.files)) {
				sh.notify("Delete aborted at user request.\n")
				return nil
			}
		}
		if err := sh.fs.RemoveAll(ctx, o.path); err != nil {
			return err
		}
		sh.deleted(o)
		return nil
	})
}

// dropUnmatched leaves out patterns that match nothing.
func (sh *shell) dropUnmatched(ctx context.Context, args []string) []string {
	var kept []string
	for _, arg := range args {
		if hasMeta(arg) {
			if _, err := sh.expand(ctx, arg, false); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		}
		kept = append(kept, arg)
	}
	return kept
}

func (sh *shell) deleted(o operand) {
	if sh.json {
		sh.printJSON(map[string]string{"deleted": o.shown})
		return
	}
	sh.printf("Deleted %s\n", o.shown)
}

// confirm asks a question on standard error and reads the answer from standard input.
func (sh *shell) confirm(ctx context.Context, question string) bool {
	fmt.Fprintf(sh.env.err, "%s (Y or N) ", question)
	line, _ := bufio.NewReader(interruptibleReader{ctx, sh.env.in}).ReadString('\n')
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}
