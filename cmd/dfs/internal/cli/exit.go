package cli

import (
	"context"
	"errors"
)

// ErrInterrupted is the cause of a context that a signal has cancelled.
var ErrInterrupted = errors.New("interrupted")

// Exit statuses; see the comment of package main.
const (
	ExitDone        = 0
	ExitFailed      = 1
	ExitNativeUsage = 2
	ExitInterrupted = 130
	ExitVerbUsage   = 255
)

// Interrupted reports whether a signal has ended ctx.
func Interrupted(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), ErrInterrupted)
}
