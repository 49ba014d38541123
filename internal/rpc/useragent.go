package rpc

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"
)

// findsMasters is what programs call themselves that learn where all masters of their cluster are.
// Those of earlier builds know one.
const findsMasters = "dfs-finds-masters"

// FindsMasters reports whether a call comes from a program that finds another master when the one
// that it calls does not lead.
func FindsMasters(ctx context.Context) bool {
	for _, agent := range metadata.ValueFromIncomingContext(ctx, "user-agent") {
		if strings.HasPrefix(agent, findsMasters) {
			return true
		}
	}
	return false
}
