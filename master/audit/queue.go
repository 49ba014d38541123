package audit

import "sync"

const (
	// queueBytes bounds what events that wait take, in bytes: some 50,000 with names of ordinary
	// length, which is what comes in five seconds of full load.
	queueBytes = 16 << 20
	// eventBytes is about what an event takes besides its names.
	eventBytes = 320
	// blockEvents is how many events are allocated at a time.
	blockEvents = 64
)

// queue has the events that wait to be written. Whoever adds never waits for whoever takes.
type queue struct {
	limit int
	// nonEmpty has a token when there is something to take, urgent when it is a lot, or the end.
	nonEmpty, urgent chan struct{}

	mu    sync.Mutex
	next  batch // guarded by mu
	bytes int   // guarded by mu: of next
}

// batch is what was added between two takes.
type batch struct {
	blocks [][]Event // in pieces, so that nothing that grows is copied while others wait
	lost   int64     // events that came after these and did not fit
	last   bool      // nothing comes after it
}

func (b *batch) add(e *Event) {
	last := len(b.blocks) - 1
	if last < 0 || len(b.blocks[last]) == blockEvents {
		b.blocks, last = append(b.blocks, make([]Event, 0, blockEvents)), last+1
	}
	b.blocks[last] = append(b.blocks[last], *e)
}

func newQueue(limit int) *queue {
	return &queue{limit: limit, nonEmpty: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// add appends events, or counts them.
func (q *queue) add(events []Event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next.last {
		return
	}
	for i := range events {
		e := &events[i]
		size := e.size()
		if e.List != nil && q.bytes+size+e.List.Bytes > q.limit {
			e.List = nil // it only helps to find paths
		}
		if e.List != nil {
			size += e.List.Bytes
		}
		// Once one is lost the others of the batch are, too: so it is known where they are missing.
		if q.next.lost > 0 || q.bytes+size > q.limit {
			q.next.lost++
			continue
		}
		q.next.add(e)
		q.bytes += size
	}
	poke(q.nonEmpty)
	if q.bytes > q.limit/2 {
		poke(q.urgent)
	}
}

// end refuses what is added from now on.
func (q *queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.next.last = true
	poke(q.nonEmpty)
	poke(q.urgent)
}

// take returns what there is.
func (q *queue) take() batch {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.next
	q.next, q.bytes = batch{last: b.last}, 0
	return b
}

// poke puts the one token into a channel.
func poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
