package rpc

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Clones of a cluster share its id and its certificates, and differ only in their deployment
// (docs/design/masters.md). A caller that knows its deployment therefore names it in the user
// agent of every connection, and a server of another deployment refuses the calls.

const deploymentToken = " dfs-deployment/"

// userAgent returns the user agent of a pool's connections.
func userAgent(d *dfs.Deployment) string {
	agent := findsMasters + protocolToken + strconv.Itoa(Protocol)
	if d == nil {
		return agent
	}
	return agent + deploymentToken + string(*d)
}

// CallerDeployment returns the deployment that a call names. Joining members and earlier releases
// name none.
func CallerDeployment(ctx context.Context) (d dfs.Deployment, named bool) {
	name, named := agentValue(ctx, deploymentToken)
	return dfs.Deployment(name), named
}

// WrongDeployment returns the error for a caller from another deployment. It wraps ErrUnavailable,
// so that the caller tries its other addresses.
func WrongDeployment(caller, own dfs.Deployment) error {
	return dfserr.Errorf(dfserr.ErrUnavailable,
		"this server belongs to %s of the cluster, but the caller belongs to %s. If the cluster has moved, "+
			"run the same 'dfs relocate' on every machine. If one of the two is a clone, keep their networks separate",
		own.Describe(), caller.Describe())
}

// CalledAt returns the address that the caller dialled, or "" if the caller named a server id.
func CalledAt(ctx context.Context) string {
	for _, authority := range metadata.ValueFromIncomingContext(ctx, ":authority") {
		if !strings.HasSuffix(authority, serverSuffix) {
			return authority
		}
	}
	return ""
}
