package chunkio

import (
	"context"

	"dfs/internal/dfs"
)

// stripeBytes is how much of a chunk striped reads take from one replica before they turn to the
// next. It is large enough for a disk to read efficiently.
const stripeBytes = 4 * dfs.MiB

type stripedKey struct{}

// Striped returns a context whose reads are spread over the replicas of a chunk, and thus over
// several connections and the cores that decrypt them. Other reads keep to one replica, so that
// only one chunkserver caches the chunk.
func Striped(ctx context.Context) context.Context {
	return context.WithValue(ctx, stripedKey{}, true)
}

// stripeOf returns the number of the stripe at an offset in a chunk, or 0 unless ctx is Striped.
func stripeOf(ctx context.Context, off int64) int64 {
	if ctx.Value(stripedKey{}) == nil {
		return 0
	}
	return off / stripeBytes
}
