package vfstest

import (
	"bytes"
	"debug/elf"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/vfs"
)

// diskTiming is the queue of a HardDisk, which serves its requests in the order of their arrival.
type diskTiming struct {
	slowdown time.Duration // 0: requests take no time
	waiters  []string
	idleAt   time.Time
	uncached bool
	hung     []OpKind
	resumed  chan struct{} // closed by Resume
	queue    []diskRequest
	served   vfs.Load

	lastWritten *hardDiskFile // nil unless the last request has written data of this file
	writes      []time.Time   // when the last queuedWrites pieces of data end
}

type diskRequest struct {
	endsAt time.Time
	bytes  int64
}

// enqueue returns when a new request will have been served.
func (t *diskTiming) enqueue(cost time.Duration, bytes int64) time.Time {
	t.idleAt = time.Now().Add(max(0, time.Until(t.idleAt)) + cost*t.slowdown)
	t.queue = append(t.queue, diskRequest{t.idleAt, bytes})
	t.countServed()
	return t.idleAt
}

func (t *diskTiming) countServed() {
	for ; len(t.queue) > 0 && time.Until(t.queue[0].endsAt) <= 0; t.queue = t.queue[1:] {
		t.served.Requests++
		t.served.Bytes += t.queue[0].bytes
	}
}

// Load implements vfs.LoadOf.
func (d *HardDisk) Load() (vfs.Load, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timing.countServed()
	return d.timing.served, true
}

// TakeTime makes reads, writes and syncs occupy the disk, for slowdown times as long as on a real
// one. A small file can thus stand for a large one.
//
// If waiters are given, a read or a sync waits for the disk only below a function whose name ends
// in one of them. All other calls return at once, and delay the requests behind them. TakeTime
// panics if the program has no such function, so that a rename cannot make the disk fast unnoticed.
func (d *HardDisk) TakeTime(slowdown int, waiters ...string) {
	for _, name := range waiters {
		if table := functionTable(); table != nil && !bytes.Contains(table, []byte(name+"\x00")) {
			panic("vfstest: no function's name ends in " + name)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timing.slowdown, d.timing.waiters = time.Duration(slowdown), waiters
}

// functionTable returns the part of this program that has the names of its functions, each followed
// by a zero byte. It returns nil if it cannot read that part, as on systems other than Linux.
var functionTable = sync.OnceValue(func() (table []byte) {
	if f, err := elf.Open("/proc/self/exe"); err == nil {
		defer f.Close()
		if s := f.Section(".gopclntab"); s != nil {
			table, _ = s.Data()
		}
	}
	return table
})

// Uncached makes the page cache forget each page once it has been read. A little data can thus
// stand for more than fits in memory.
func (d *HardDisk) Uncached() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.timing.uncached = true
}

// Hang makes calls of the given kinds wait until Resume. The kinds are OpOpen, OpRead, OpWrite,
// OpStat, OpRemove, OpUsage and OpSync, which stands for all syncs.
func (d *HardDisk) Hang(kinds ...OpKind) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timing.hung = kinds; d.timing.resumed == nil {
		d.timing.resumed = make(chan struct{})
	}
}

// Resume ends Hang.
func (d *HardDisk) Resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timing.resumed != nil {
		close(d.timing.resumed)
	}
	d.timing.hung, d.timing.resumed = nil, nil
}

// admit waits while calls of a kind hang.
func (d *HardDisk) admit(kind OpKind) {
	d.mu.Lock()
	hung, resumed := slices.Contains(d.timing.hung, kind), d.timing.resumed
	d.mu.Unlock()
	if hung {
		<-resumed
	}
}

// Stat implements vfs.FS.
func (d *HardDisk) Stat(name string) (fs.FileInfo, error) {
	d.admit(OpStat)
	return d.FS.Stat(name)
}

// Remove implements vfs.FS.
func (d *HardDisk) Remove(name string) error {
	d.admit(OpRemove)
	return d.FS.Remove(name)
}

// Usage implements vfs.FS.
func (d *HardDisk) Usage() (capacity, free int64, err error) {
	d.admit(OpUsage)
	return d.FS.Usage()
}

// await waits until a request ends, if the caller may.
func (d *HardDisk) await(end time.Time) {
	d.mu.Lock()
	left, waiters := time.Until(end), d.timing.waiters
	d.mu.Unlock()
	if left > 0 && (len(waiters) == 0 || calledFrom(waiters)) {
		<-time.After(left)
	}
}

// calledFrom reports whether the name of a near caller has one of the suffixes.
func calledFrom(suffixes []string) bool {
	var pcs [12]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for {
		frame, more := frames.Next()
		if found := slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(frame.Function, s) }); found || !more {
			return found
		}
	}
}
