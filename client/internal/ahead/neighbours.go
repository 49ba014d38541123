package ahead

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
)

const (
	// nearBy is the largest distance between inode numbers that count as neighbours.
	nearBy   = 1 << nearBits
	nearBits = 5
	// nearMax is the largest file that is prefetched, and nearAtOnce bounds concurrent calls.
	nearMax    = 64 * dfs.KiB
	nearAtOnce = 8
	// locatedMax is the number of files that wait to be read at which no further block begins.
	locatedMax = 2 << blockBits
	// minRun is how many steps from one neighbour to the next make a sequence.
	minRun = 2
	// triedMax bounds the set of files already prefetched.
	triedMax = 1024
)

// Neighbours prefetches small files into Contents for programs that read many in sequence, such as
// cat, grep -r, cp -r and compilers. Without it, each file's first read costs an RPC. Files that
// were created in sequence have close inode numbers, and are usually read in sequence too. Reads in
// another order prefetch whole blocks of numbers (blocks.go).
//
// One call to the leader fetches the inline bytes or the locations of a batch of files. The files
// that have chunks are then read one by one.
type Neighbours struct {
	files    Files
	contents *Contents

	mu       sync.Mutex
	last     dfs.InodeID                   // guarded by mu: the file read last
	run      int                           // guarded by mu: length of the current run of neighbouring files
	inFlight map[dfs.InodeID]chan struct{} // guarded by mu: prefetches in flight; closed when each ends
	tried    map[dfs.InodeID]struct{}      // guarded by mu: files read or prefetched in this run
	located  []prefetch                    // guarded by mu: files whose batch has returned, and that wait to be read
	calls    int                           // guarded by mu: batches and reads in flight
	blocks   blocks                        // guarded by mu
}

// Files is what Neighbours needs of a client.
type Files interface {
	// Size returns the length of a regular file whose attributes are cached, and otherwise 0.
	Size(inode dfs.InodeID) int64
	// Locate asks the leader about many files in one call. It returns the bytes of those that are
	// inline, and caches the locations of the others for Read. It may skip any file.
	Locate(inodes []dfs.InodeID) (inline map[dfs.InodeID][]byte)
	// Read returns a whole file, if it has at most size bytes and can be opened without the leader.
	Read(inode dfs.InodeID, size int64) (data []byte, ok bool)
	// Go runs a function in one of the client's goroutines.
	Go(func())
}

// prefetch is a file that has been chosen for prefetching.
type prefetch struct {
	inode       dfs.InodeID
	size        int64
	dataVersion uint64 // from before the first call about the file
	ofBlock     bool   // it is wanted even if the run ends
}

// NewNeighbours returns a Neighbours that prefetches into contents.
func NewNeighbours(files Files, contents *Contents) *Neighbours {
	return &Neighbours{files: files, contents: contents, inFlight: map[dfs.InodeID]chan struct{}{}, tried: map[dfs.InodeID]struct{}{}}
}

// Begun must be called before a read of a file's first bytes. It starts prefetches, and waits for
// any prefetch of this file.
func (n *Neighbours) Begun(ctx context.Context, inode dfs.InodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if inode != n.last {
		if n.last != 0 && inode-n.last+nearBy <= 2*nearBy { // the difference may be negative
			n.run++
		} else {
			n.run, n.located = 0, slices.DeleteFunc(n.located, func(p prefetch) bool { return !p.ofBlock })
			clear(n.tried)
		}
		n.last = inode
	}
	n.markTriedLocked(inode)
	n.blocks.read(inode)
	if n.run < minRun {
		n.startBlockLocked(inode)
	}
	n.startLocked()
	for ctx.Err() == nil { // at most twice: for the location and for the bytes
		inFlight := n.inFlight[inode]
		if inFlight == nil {
			break
		}
		n.mu.Unlock()
		select {
		case <-inFlight:
		case <-ctx.Done():
		}
		n.mu.Lock()
	}
	// The caller reads the file itself, which is faster than waiting for its turn.
	n.located = slices.DeleteFunc(n.located, func(p prefetch) bool { return p.inode == inode })
}

func (n *Neighbours) markTriedLocked(inode dfs.InodeID) {
	if len(n.tried) >= triedMax {
		clear(n.tried)
	}
	n.tried[inode] = struct{}{}
}

// startLocked starts the calls that are due, as far as nearAtOnce allows.
func (n *Neighbours) startLocked() {
	if n.calls < nearAtOnce && len(n.located) <= nearBy {
		if batch := n.nextBatchLocked(); len(batch) > 0 {
			n.callLocked(batch, func() []prefetch { return n.locate(batch) })
		}
	}
	for n.calls < nearAtOnce && len(n.located) > 0 {
		p := n.located[0]
		n.located = n.located[1:]
		n.callLocked([]prefetch{p}, func() []prefetch { n.read(p); return nil })
	}
}

// callLocked runs call in a goroutine, and keeps files in flight until it ends. call returns those
// whose bytes remain to be read.
func (n *Neighbours) callLocked(files []prefetch, call func() []prefetch) {
	done := make(chan struct{})
	for _, p := range files {
		n.inFlight[p.inode] = done
	}
	n.calls++
	n.files.Go(func() {
		located := call()
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, p := range files {
			delete(n.inFlight, p.inode)
		}
		close(done)
		n.calls--
		n.located = append(n.located, located...)
		n.startLocked()
	})
}

// nextBatchLocked returns the uncached neighbours of the last file, the closest first. It returns
// none while the inner half of the range is complete, so that a batch has many files.
func (n *Neighbours) nextBatchLocked() (batch []prefetch) {
	if n.run < minRun {
		return nil
	}
	reach := dfs.InodeID(1) << min(n.run, nearBits)
	for d := range reach {
		if d == reach/2 && len(batch) == 0 {
			break
		}
		for _, inode := range []dfs.InodeID{n.last + d + 1, n.last - d - 1} {
			if _, tried := n.tried[inode]; tried {
				continue
			}
			if p, ok := n.missingLocked(inode); ok {
				n.markTriedLocked(inode)
				batch = append(batch, p)
			}
		}
	}
	return batch
}

// startBlockLocked counts a read if it misses, and prefetches the file's block once that is due.
func (n *Neighbours) startBlockLocked(inode dfs.InodeID) {
	missed, ok := n.missingLocked(inode)
	if !ok || len(n.located) > locatedMax {
		return
	}
	first, due := n.blocks.missed(inode, missed.size)
	if !due {
		return
	}
	var batch []prefetch
	for other := first; other < first+1<<blockBits; other++ {
		if p, ok := n.missingLocked(other); ok && other != inode {
			p.ofBlock = true
			n.blocks.fetching(p)
			batch = append(batch, p)
		}
	}
	if len(batch) > 0 {
		n.callLocked(batch, func() []prefetch { return n.locate(batch) })
	}
}

// missingLocked describes a file if it is small, leased, and neither cached nor underway.
func (n *Neighbours) missingLocked(inode dfs.InodeID) (p prefetch, ok bool) {
	if n.underwayLocked(inode) || n.contents.has(inode) {
		return p, false
	}
	p = prefetch{inode: inode, size: n.files.Size(inode), dataVersion: n.contents.leases.DataVersion(inode)}
	return p, p.size > 0 && p.size <= nearMax && p.dataVersion != 0
}

// underwayLocked reports whether a file is in flight or waits to be read.
func (n *Neighbours) underwayLocked(inode dfs.InodeID) bool {
	return n.inFlight[inode] != nil || slices.ContainsFunc(n.located, func(p prefetch) bool { return p.inode == inode })
}

// locate asks the leader about a batch, caches the inline files, and returns the others.
func (n *Neighbours) locate(batch []prefetch) (rest []prefetch) {
	inodes := make([]dfs.InodeID, len(batch))
	for i, p := range batch {
		inodes[i] = p.inode
	}
	inline := n.files.Locate(inodes)
	for _, p := range batch {
		if data, ok := inline[p.inode]; ok {
			n.contents.put(p.inode, p.dataVersion, data)
		} else {
			rest = append(rest, p)
		}
	}
	return rest
}

// read fetches and caches one file.
func (n *Neighbours) read(p prefetch) {
	if data, ok := n.files.Read(p.inode, p.size); ok {
		n.contents.put(p.inode, p.dataVersion, data)
	}
}
