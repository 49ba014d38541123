package rpc

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"
)

// Protocol is the number that this release sends in the user agent of every connection. A release
// raises it if later servers must be able to tell it from its predecessor.
const Protocol = 1

const protocolToken = " dfs-protocol/"

// CallerProtocol returns the caller's Protocol. It is 0 up to release 0.8.0.
func CallerProtocol(ctx context.Context) int {
	number, _ := agentValue(ctx, protocolToken)
	protocol, _ := strconv.Atoi(number) // A missing or malformed number counts as 0.
	return protocol
}

// agentValue returns the word that follows a token in the caller's user agent.
func agentValue(ctx context.Context, token string) (value string, found bool) {
	for _, agent := range metadata.ValueFromIncomingContext(ctx, "user-agent") {
		if _, rest, ok := strings.Cut(agent, token); ok {
			value, _, _ = strings.Cut(rest, " ")
			return value, true
		}
	}
	return "", false
}
