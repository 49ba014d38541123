package payload

import (
	"hash"
	"slices"
)

const (
	blockBytes = 32 << 10
	// maxBlocks bounds the blocks of one body that wait to be hashed.
	maxBlocks = 4
)

// backgroundHash feeds copies of the bytes to a hash, one goroutine for each block. Each goroutine
// waits for its predecessor and needs nothing else to end, so an abandoned body leaks none.
type backgroundHash struct {
	hash    hash.Hash
	filling []byte
	queue   []queuedBlock // oldest first
}

type queuedBlock struct {
	bytes  []byte
	hashed chan struct{}
}

func (h *backgroundHash) write(p []byte) {
	for len(p) > 0 {
		n := min(len(p), blockBytes-len(h.filling))
		h.filling, p = append(h.filling, p[:n]...), p[n:]
		if len(h.filling) == blockBytes {
			h.submit()
		}
	}
}

// submit queues the full block, and replaces it with an empty one.
func (h *backgroundHash) submit() {
	var previous chan struct{}
	if len(h.queue) > 0 {
		previous = h.queue[len(h.queue)-1].hashed
	}
	block := queuedBlock{h.filling, make(chan struct{})}
	go func() {
		defer close(block.hashed)
		if previous != nil {
			<-previous
		}
		h.hash.Write(block.bytes)
	}()
	h.queue = append(h.queue, block)
	// A slow client's blocks are hashed before the next one is full, so it needs only two.
	select {
	case <-h.queue[0].hashed:
	default:
		if len(h.queue) < maxBlocks {
			h.filling = make([]byte, 0, blockBytes)
			return
		}
		<-h.queue[0].hashed
	}
	h.filling = h.queue[0].bytes[:0]
	h.queue = slices.Delete(h.queue, 0, 1)
}

// sum returns the hash of all bytes. It may be called once.
func (h *backgroundHash) sum() []byte {
	for _, block := range h.queue {
		<-block.hashed
	}
	h.hash.Write(h.filling)
	h.queue, h.filling = nil, nil
	return h.hash.Sum(nil)
}
