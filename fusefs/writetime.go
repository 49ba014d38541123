package fusefs

import (
	"sync"
	"time"

	"dfs/client"
)

// writeTime is the modification time that a mount shows for a file with unrecorded writes, and that
// it records with them (docs/design/write-path.md).
type writeTime struct {
	mu     sync.Mutex
	atNS   int64  // guarded by mu: since the epoch
	writes uint64 // guarded by mu: counts the calls of wrote
	set    bool   // guarded by mu: a program on this mount has set atNS since the last write
}

func (w *writeTime) get() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Unix(0, w.atNS)
}

// wrote notes the time of a write.
func (w *writeTime) wrote(at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.atNS, w.set = at.UnixNano(), false
	w.writes++
}

// setter returns a function that notes a time which a program has set. The function does nothing if
// a write has come in between, because a concurrent write counts as the later change.
func (w *writeTime) setter() func(time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	writes := w.writes
	return func(at time.Time) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.writes == writes {
			w.atNS, w.set = at.UnixNano(), true
		}
	}
}

// refresh runs before a record, which would repeat a set time. It replaces that time by the file's
// present one, because another client may have changed the file since.
func (w *writeTime) refresh(stat func() (client.Attr, error)) {
	w.mu.Lock()
	atNS, set := w.atNS, w.set
	w.mu.Unlock()
	if !set {
		return
	}
	a, err := stat()
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && w.set && w.atNS == atNS && !a.Mtime.After(a.Ctime) {
		w.atNS = a.Mtime.UnixNano()
	}
}

// show returns the time for a file with the master's attributes a. It adopts a later date from the
// master, such as that of a truncation or of another writer, so that the record does not take back
// what a program has seen. It keeps a set time, because a may have been read before that was set.
func (w *writeTime) show(a *client.Attr) (ns int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.set && !w.inDoubtLocked(a) {
		w.atNS = max(w.atNS, a.Mtime.UnixNano())
	}
	return w.atNS
}

// inDoubt reports whether only the master can tell if its time stands or that of the writes. That
// is so if a program has set the time or discarded all chunks, because the mount does not know
// whether its last write came before or after. It is also so if the time lies in the future,
// because the master keeps such a time only if it is its own date for a write.
func (w *writeTime) inDoubt(a *client.Attr) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inDoubtLocked(a)
}

func (w *writeTime) inDoubtLocked(a *client.Attr) bool {
	return a.MtimeSet || a.Inline || a.Mtime.After(a.Ctime) && a.Mtime.UnixNano() > w.atNS
}
