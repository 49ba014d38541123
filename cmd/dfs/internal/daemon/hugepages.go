package daemon

import (
	"runtime/debug"

	"golang.org/x/sys/unix"

	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// hugeHeap is how much of the heap may use huge pages, and so bounds the memory that they waste.
const hugeHeap = 64 * dfs.MiB

// useHugePages asks for huge pages at the start of the heap. Go has no setting for that, but it
// allocates at the lowest free address, so the advice on a freed block applies to later objects.
func useHugePages(memory conf.Size) {
	if memory < 16*hugeHeap {
		return
	}
	_ = unix.Madvise(make([]byte, hugeHeap), unix.MADV_HUGEPAGE) // A kernel may lack huge pages.
	debug.FreeOSMemory()
}
