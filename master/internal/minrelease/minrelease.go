// Package minrelease refuses the chunkservers and clients from before release 0.8.0
// (docs/design/metadata.md#old-programs). The rest of the master relies on what later ones do: an
// older one could overwrite a snapshot's data, or ignore an ACL.
//
// # Invariants
//
//   - A program of release 0.8.0 or later is never refused. From 0.9.0 every connection has a
//     protocol number. Release 0.8.0 is recognized by fields that it always sends.
//   - Only a call can be refused. The sessions of old clients that are gone expire like any other.
//
// # Locks and goroutines
//
// Clients.mu is a leaf. The package starts no goroutines.
package minrelease

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const reason = "because its release is older than 0.8.0: upgrade dfs on its machine, and restart it"

// CheckChunkserver returns ErrUnsupported if a heartbeat is from before release 0.8.0. A server
// reports no disks until it has joined the cluster, so its later heartbeats need the check too.
func CheckChunkserver(ctx context.Context, beat *dfsv1.HeartbeatRequest) error {
	disks := beat.GetDisks()
	if len(disks) == 0 || disks[0].GetVolume() != nil || hasProtocol(ctx) {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrUnsupported, "the masters refuse this chunkserver, %s", reason)
}

// hasProtocol reports whether the caller is of release 0.9.0 or later.
func hasProtocol(ctx context.Context) bool { return rpc.CallerProtocol(ctx) > 0 }

// isSupported reports whether a client's version is 0.8.0 or later. An empty one is not.
func isSupported(software string) bool { return !dfs.IsBefore(software, 0, 8) }
