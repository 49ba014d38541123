package main

import (
	"context"
	"errors"
	"io/fs"
	"time"
)

func runTouch(ctx context.Context, sh *shell, args []string) error {
	at := sh.env.now()
	if text, ok := sh.opts["t"]; ok {
		t, err := time.ParseInLocation("20060102:150405", text, sh.env.zone)
		if err != nil {
			return usagef("Unable to parse the specified timestamp %s. The expected format is yyyyMMdd:HHmmss", text)
		}
		at = t
	}
	set := func(o operand) error {
		atime, mtime := at, at
		if sh.opts.on("m") && !sh.opts.on("a") {
			atime = time.Time{}
		}
		if sh.opts.on("a") && !sh.opts.on("m") {
			mtime = time.Time{}
		}
		return sh.fs.Chtimes(ctx, o.path, atime, mtime)
	}
	missing := func(o operand) error {
		if sh.opts.on("c") {
			return nil
		}
		if err := sh.createEmpty(ctx, o); err != nil {
			return err
		}
		if !sh.opts.on("t") {
			return nil
		}
		return set(o)
	}
	return sh.eachOperand(ctx, args, true, missing, set)
}

// createEmpty makes an empty file; a missing parent is named in full, as HDFS does.
func (sh *shell) createEmpty(ctx context.Context, o operand) error {
	err := sh.fs.WriteSmall(ctx, o.path, nil, sh.newPerm(0o666))
	if errors.Is(err, fs.ErrNotExist) {
		return &operandError{path: o.shown, text: describe(err), full: sh.qualified(o.path), err: err}
	}
	return err
}
