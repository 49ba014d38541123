package audit

import (
	"sync"

	"dfs/internal/async"
	"dfs/internal/event"
)

const (
	// queueBytes bounds the memory of queued events. It holds about 50,000 events with typical
	// names, which is five seconds of full load.
	queueBytes = 16 << 20
	// eventBytes is the approximate size of an event without its names.
	eventBytes = 320
	// blockEvents is how many events are allocated at a time.
	blockEvents = 64
)

// queue holds the events that wait to be written. Producers never wait for the consumer's I/O.
type queue struct {
	limit int
	// nonEmpty signals that there are events; urgent, that the queue is half full or has ended.
	nonEmpty, urgent chan struct{}

	mu    sync.Mutex
	next  batch // guarded by mu
	bytes int   // guarded by mu: of next
}

// batch is what was added between two takes.
type batch struct {
	blocks [][]event.Event // fixed-size blocks, so that no growing slice is copied under the lock
	lost   int64           // events that came after these and did not fit
	last   bool            // the queue has ended
}

func (b *batch) add(e *event.Event) {
	last := len(b.blocks) - 1
	if last < 0 || len(b.blocks[last]) == blockEvents {
		b.blocks, last = append(b.blocks, make([]event.Event, 0, blockEvents)), last+1
	}
	b.blocks[last] = append(b.blocks[last], *e)
}

func newQueue(limit int) *queue {
	return &queue{limit: limit, nonEmpty: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// add appends events, and counts those that do not fit.
func (q *queue) add(events []event.Event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next.last {
		return
	}
	for i := range events {
		e := &events[i]
		size := sizeOf(e)
		if e.List != nil && q.bytes+size+e.List.Bytes > q.limit {
			e.List = nil // it only helps to find paths
		}
		if e.List != nil {
			size += e.List.Bytes
		}
		// After one loss the rest of the batch is dropped too, so that the gap has one position.
		if q.next.lost > 0 || q.bytes+size > q.limit {
			q.next.lost++
			continue
		}
		q.next.add(e)
		q.bytes += size
	}
	async.Wake(q.nonEmpty)
	if q.bytes > q.limit/2 {
		async.Wake(q.urgent)
	}
}

// end makes add drop all further events.
func (q *queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.next.last = true
	async.Wake(q.nonEmpty)
	async.Wake(q.urgent)
}

// take removes and returns all queued events.
func (q *queue) take() batch {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.next
	q.next, q.bytes = batch{last: b.last}, 0
	return b
}
