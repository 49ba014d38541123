package ahead

import (
	"context"
	"sync"

	"dfs/internal/dfs"
)

const (
	// nearBy is how far apart the inode numbers of files are, at most, that are taken for
	// neighbours.
	nearBy   = 1 << nearBits
	nearBits = 5
	// nearMax is the largest file that is read ahead whole, and nearAtOnce how many are at a time.
	nearMax    = 64 * dfs.KiB
	nearAtOnce = 8
	// triedMax bounds the files remembered that were read ahead.
	triedMax = 1024
)

// Neighbours reads small files ahead for programs that read one after the other, as cat, grep -r,
// cp -r and compilers do: the first bytes of each take a call to a server. Files that were made one
// after the other, and so have numbers close to one another, are mostly read so. What was read
// ahead is in Contents.
type Neighbours struct {
	files    Files
	contents *Contents

	mu     sync.Mutex
	last   dfs.InodeID                   // guarded by mu: of the file that was begun last
	run    int                           // guarded by mu: how many were begun before it, each close to the one before
	inFlight map[dfs.InodeID]chan struct{} // guarded by mu: being read ahead; closed when that is over
	tried  map[dfs.InodeID]struct{}      // guarded by mu: read ahead, or about to be, in this run
}

// Files is what Neighbours needs of a client.
type Files interface {
	// Size returns the length of a regular file whose attributes are cached, else 0.
	Size(inode dfs.InodeID) int64
	// Read returns all bytes of a file, if they are no more than size, and can be read without a
	// master.
	Read(inode dfs.InodeID, size int64) (data []byte, ok bool)
	// Go runs a function in a goroutine of the client's.
	Go(func())
}

// NewNeighbours returns one that reads into contents.
func NewNeighbours(files Files, contents *Contents) *Neighbours {
	return &Neighbours{files: files, contents: contents, inFlight: map[dfs.InodeID]chan struct{}{}, tried: map[dfs.InodeID]struct{}{}}
}

// Begun is called before somebody reads the first bytes of a file. It returns when those are not on
// their way any more.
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

// nextLocked begins to read the file next to the last one that is not known yet; false: there is
// none.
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

// read reads a whole file.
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
