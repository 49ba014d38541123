package main

import (
	"context"
	"errors"
	"io/fs"
)

func runTest(ctx context.Context, sh *shell, args []string) error {
	var question string
	for _, f := range sh.verb.flags {
		if !sh.opts.on(f.name) {
			continue
		}
		if question != "" {
			return usagef("Only one test flag is allowed")
		}
		question = f.name
	}
	if question == "" {
		return usagef("No test flag given")
	}
	items, err := sh.expand(ctx, args[0], true)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, fs.ErrNotExist) {
			sh.fail(err)
		}
		return &exitError{exitFailed}
	}
	for _, o := range items {
		if o.exists() && o.info.Size == 0 && (question == "s" || question == "z") {
			if err := o.sizeKnown(); err != nil {
				return err
			}
		}
		if !o.exists() || !sh.answer(question, o) {
			return &exitError{exitFailed}
		}
	}
	return nil
}

func (sh *shell) answer(question string, o operand) bool {
	size := o.info.Size
	if o.isDir() {
		size = 0
	}
	switch question {
	case "d":
		return o.isDir()
	case "f":
		return !o.isDir()
	case "s":
		return size > 0
	case "z":
		return size == 0
	case "r":
		return sh.fs.may(o.info, 4)
	case "w":
		return sh.fs.may(o.info, 2)
	}
	return true
}
