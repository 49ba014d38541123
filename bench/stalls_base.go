//go:build base

package main

import (
	"context"
	"errors"
)

// stalls is for this build alone: a base may lack what measures them (compare.go).
func stalls(context.Context, *env, string, int) error {
	return errors.New("stalls are not measured for -base")
}
