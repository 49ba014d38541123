package main

import (
	"context"
)

func runChgrp(ctx context.Context, sh *shell, args []string) error {
	m := ownerPattern().FindStringSubmatch(args[0])
	if m == nil || m[1] == "" || m[2] != "" {
		return usagef("'%s' does not match expected pattern for group", args[0])
	}
	return sh.chown(ctx, "", m[1], args[1:])
}
