package chunks

import (
	"slices"

	"dfs/internal/dfs"
)

// A stripe may outlive its decode, and a restore that misses the replicas must not take it for the
// chunk's last state (docs/design/erasure-coding.md#restores). So a decode marks some fragments
// before the chunk can be written.

// MarksForDecode returns how many fragments a decode must mark. It can rely on no more than the k
// that it reads.
func MarksForDecode(c dfs.Code) int { return min(c.Data, c.Parity+1) }

// ProvesNoDecode reports whether that many different fragments without a mark leave too few for a
// decode to have marked.
func ProvesNoDecode(c dfs.Code, unmarked int) bool {
	return unmarked > c.Fragments()-MarksForDecode(c)
}

// Withheld reports whether a restore has listed none of the fragments, because the stripe may be a
// former one. They are strays then, and no client can read them.
func (c *Coding) Withheld() bool {
	return !slices.ContainsFunc(c.Servers, func(id dfs.ServerID) bool { return !dfs.IsNoServer(id) })
}
