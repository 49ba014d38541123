package fleet

import (
	"container/heap"

	"dfs/internal/dfs"
)

// ranking holds a number for each of some servers. It finds the least in constant time, and changes
// one in O(log n). The zero value is empty.
type ranking struct {
	byID map[dfs.ServerID]*rank
	heap rankHeap
}

type rank struct {
	id    dfs.ServerID
	value int64
	at    int // index in the heap
}

func (r *ranking) set(id dfs.ServerID, value int64) {
	if e := r.byID[id]; e != nil {
		e.value = value
		heap.Fix(&r.heap, e.at)
		return
	}
	if r.byID == nil {
		r.byID = map[dfs.ServerID]*rank{}
	}
	e := &rank{id: id, value: value, at: len(r.heap)}
	r.byID[id] = e
	heap.Push(&r.heap, e)
}

func (r *ranking) remove(id dfs.ServerID) {
	if e := r.byID[id]; e != nil {
		delete(r.byID, id)
		heap.Remove(&r.heap, e.at)
	}
}

// least returns the least number and its server, or zeros and false if the ranking is empty.
func (r *ranking) least() (dfs.ServerID, int64, bool) {
	if len(r.heap) == 0 {
		return 0, 0, false
	}
	return r.heap[0].id, r.heap[0].value, true
}

// rankHeap implements heap.Interface.
type rankHeap []*rank

func (h *rankHeap) Len() int           { return len(*h) }
func (h *rankHeap) Less(i, j int) bool { return (*h)[i].value < (*h)[j].value }
func (h *rankHeap) Push(e any)         { *h = append(*h, e.(*rank)) }

func (h *rankHeap) Swap(i, j int) {
	s := *h
	s[i], s[j] = s[j], s[i]
	s[i].at, s[j].at = i, j
}

func (h *rankHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
