//go:build base

package main

import (
	"context"
	"errors"
)

// These are left out for a base whose SDK lacks what they measure (compare.go).

func coordinationRows() []row { return nil }

func stalls(context.Context, *env, string, string, int) error {
	return errors.New("-stalls cannot be used with -base")
}
