package metacache

import (
	"testing"
	"time"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// A file's data version stays the same while no client can have changed its bytes, and is 0 while
// this client changes them.
func TestDataVersion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var suspended time.Duration
		tree := NewTree(boottime.New(func() time.Duration { return suspended }), 100, 2*time.Second, kind)
		trust(tree)
		know := func(attr string) { tree.PutAttr(tree.Mark(), 7, attr) }
		know("a~#100")
		know("b")
		seen := map[uint64]string{0: "no edition"}
		last := uint64(0)
		// what has happened since the last step, and whether the bytes may have changed.
		step := func(what string, other bool) {
			t.Helper()
			got := tree.DataVersion(7)
			if was, ok := seen[got]; other && ok || !other && got != last {
				t.Fatalf("%s: edition %d after %d; %s", what, got, last, was)
			}
			seen[got], last = "it was there after "+what, got
		}
		none := func(what string) {
			t.Helper()
			if got := tree.DataVersion(7); got != 0 {
				t.Fatalf("%s: edition %d", what, got)
			}
		}
		step("the lease", true)
		know("b+")
		tree.Update(7, func(attr *string) { *attr += "+" })
		tree.BeginWrite(8, 10)
		step("changes that leave the bytes alone", false)

		tree.BeginWrite(7, 10)
		none("during a write")
		tree.BeginWrite(7, 10)
		tree.EndWrite(7, 10, Done)
		none("during the second of two writes")
		tree.EndWrite(7, 10, Refused)
		step("writes", true)
		step("nothing", false)

		change := tree.Begin([]dfs.InodeID{7})
		none("during a truncation")
		cut := "c#1"
		change.End(nil, []*string{&cut})
		step("a truncation", true)
		change = tree.Begin([]dfs.InodeID{7})
		change.Cancel()
		step("a truncation that was refused", true)
		edit(t, tree, func(e Edit[string]) { e.Set(7, cut) })
		step("a write-back change", true)

		tree.BeginWrite(7, 10)
		tree.EndWrite(7, 10, Unknown)
		know("d~#100")
		none("a write may still come")
		know("d#100")
		step("such a write, and the tail is settled", true)

		tree.Drop(7)
		none("the lease was recalled")
		know("e")
		step("a recall", true)
		time.Sleep(1999 * time.Millisecond)
		step("almost two seconds", false)
		suspended = time.Millisecond
		none("suspended until the lease may have been given up")
		trust(tree)
		none("what was held before may have changed")
		know("e")
		step("the end of trust", true)

		tree.Drop(7)
		tree.BeginWrite(7, 10) // of a file of which nothing is known
		know("f#100")
		none("a write from before the lease is under way")
		tree.EndWrite(7, 10, Done)
		step("a write that began without a lease", true)
	})
}
