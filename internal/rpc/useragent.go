package rpc

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"
)

// findsMasters is the user agent of programs that learn the addresses of all masters. Programs of
// earlier builds know only one master.
const findsMasters = "dfs-finds-masters"

// FindsMasters reports whether the caller can find another master if the one that it calls is not
// the leader.
func FindsMasters(ctx context.Context) bool {
	for _, agent := range metadata.ValueFromIncomingContext(ctx, "user-agent") {
		if strings.HasPrefix(agent, findsMasters) {
			return true
		}
	}
	return false
}
