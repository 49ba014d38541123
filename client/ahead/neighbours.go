package ahead

import (
	"context"
	"sync"

	"dfs/internal/dfs"
)

const (
	// nearBy is the largest distance between inode numbers that count as neighbours.
	nearBy   = 1 << nearBits
	nearBits = 5
	// nearMax is the largest file that is prefetched, and nearAtOnce bounds concurrent prefetches.
	nearMax    = 64 * dfs.KiB
	nearAtOnce = 8
	// triedMax bounds the set of files already prefetched.
	triedMax = 1024
)

// Neighbours prefetches small files into Contents for programs that read many in sequence, such as
// cat, grep -r, cp -r and compilers. Without it, each file's first read costs an RPC. Files that
// were created in sequence have close inode numbers, and are usually read in sequence too.
type Neighbours struct {
	files    Files
	contents *Contents

	mu       sync.Mutex
	last     dfs.InodeID                   // guarded by mu: the file read last
	run      int                           // guarded by mu: length of the current run of neighbouring files
	inFlight map[dfs.InodeID]chan struct{} // guarded by mu: prefetches in flight; closed when each ends
	tried    map[dfs.InodeID]struct{}      // guarded by mu: files whose prefetch has started in this run
}

// Files is what Neighbours needs of a client.
type Files interface {
	// Size returns the length of a regular file whose attributes are cached, and otherwise 0.
	Size(inode dfs.InodeID) int64
	// Read returns a whole file, if it has at most size bytes and can be opened without the leader.
	Read(inode dfs.InodeID, size int64) (data []byte, ok bool)
	// Go runs a function in one of the client's goroutines.
	Go(func())
}

// NewNeighbours returns a Neighbours that prefetches into contents.
func NewNeighbours(files Files, contents *Contents) *Neighbours {
	return &Neighbours{files: files, contents: contents, inFlight: map[dfs.InodeID]chan struct{}{}, tried: map[dfs.InodeID]struct{}{}}
}

// Begun must be called before a read of a file's first bytes. It starts prefetches, and waits for
// any prefetch of this file.
func (n *Neighbours) Begun(ctx context.Context, inode dfs.InodeID) {
	n.mu.Lock()
	if inode != n.last {
		if inode-n.last+nearBy <= 2*nearBy { // the difference may be negative
			n.run++
		} else {
			n.run = 0
			clear(n.tried)
		}
		n.last = inode
	}
	for len(n.inFlight) < nearAtOnce && n.nextLocked() {
	}
	inFlight := n.inFlight[inode]
	n.mu.Unlock()
	if inFlight != nil {
		select {
		case <-inFlight:
		case <-ctx.Done():
		}
	}
}

// nextLocked starts to prefetch the closest uncached neighbour of the last file. It returns false
// if there is none.
func (n *Neighbours) nextLocked() bool {
	if n.run < 2 {
		return false
	}
	for d := range dfs.InodeID(1 << min(n.run, nearBits)) {
		for _, inode := range []dfs.InodeID{n.last + d + 1, n.last - d - 1} {
			if _, tried := n.tried[inode]; tried || n.inFlight[inode] != nil || n.contents.has(inode) {
				continue
			}
			if size := n.files.Size(inode); size > 0 && size <= nearMax {
				if len(n.tried) >= triedMax {
					clear(n.tried)
				}
				n.tried[inode] = struct{}{}
				n.inFlight[inode] = make(chan struct{})
				n.files.Go(func() { n.read(inode, size) })
				return true
			}
		}
	}
	return false
}

// read prefetches one file.
func (n *Neighbours) read(inode dfs.InodeID, size int64) {
	if dataVersion := n.contents.leases.DataVersion(inode); dataVersion != 0 {
		if data, ok := n.files.Read(inode, size); ok {
			n.contents.put(inode, dataVersion, data)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.inFlight[inode])
	delete(n.inFlight, inode)
	n.nextLocked()
}
