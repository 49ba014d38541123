package main

import (
	"context"
	"errors"
)

// errInterrupted is the cause of a context that a signal has cancelled.
var errInterrupted = errors.New("interrupted")

// Exit statuses; see the package comment.
const (
	exitDone        = 0
	exitFailed      = 1
	exitNativeUsage = 2
	exitInterrupted = 130
	exitVerbUsage   = 255
)

// interrupted reports whether a signal has ended ctx.
func interrupted(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), errInterrupted)
}
