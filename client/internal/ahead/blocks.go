package ahead

import (
	"dfs/internal/dfs"
	"dfs/internal/lru"
)

const (
	// A block has the inode numbers that differ only in their lowest blockBits.
	blockBits = 6
	// blockMisses is how many reads must miss in a block before the rest of it is prefetched. A
	// program that reads one file of 40 seldom gets that far.
	blockMisses = 6
	// blocksMax bounds the blocks whose misses are counted.
	blocksMax = 4096
	// unreadMax bounds the prefetched bytes that no program has read. Each byte that misses writes
	// off 1/writeOffShare of a byte, so wrong guesses add at most that share to a program's reads.
	unreadMax     = contentsMax / 2
	writeOffShare = 4
)

// blocks decides what to prefetch for programs that read small files in any order, such as the data
// loader of a training job. The zero value is empty. Neighbours.mu guards it.
type blocks struct {
	misses      lru.Map[dfs.InodeID, int]       // by the first number of a block
	unread      lru.Map[dfs.InodeID, *prefetch] // the oldest is written off first
	unreadBytes int64
	writeOff    int64 // bytes that may be written off
}

func (p *prefetch) cost() int64 { return p.size + contentCost }

// read records that a program has read a file, which may have been prefetched.
func (b *blocks) read(inode dfs.InodeID) {
	if p := b.unread.Peek(inode); p != nil {
		b.unread.Delete(inode)
		b.unreadBytes -= p.cost()
	}
}

// missed counts a read of size bytes that was not prefetched. It returns the first number of the
// file's block, and whether the block is due.
func (b *blocks) missed(inode dfs.InodeID, size int64) (first dfs.InodeID, due bool) {
	if b.full() {
		b.writeOff += size / writeOffShare
	}
	for b.unread.Len() > 0 && b.unread.Oldest().cost() <= b.writeOff {
		b.writeOff -= b.unread.Oldest().cost()
		b.read(b.unread.Oldest().inode)
	}
	first = inode >> blockBits << blockBits
	if misses := b.misses.Peek(first) + 1; misses < blockMisses || b.full() {
		b.misses.PutWithin(blocksMax, first, misses)
		return first, false
	}
	b.misses.Delete(first)
	return first, true
}

func (b *blocks) full() bool { return b.unreadBytes >= unreadMax }

// fetching records the start of a prefetch.
func (b *blocks) fetching(p prefetch) {
	b.read(p.inode)
	b.unread.Put(p.inode, &p)
	b.unreadBytes += p.cost()
}
