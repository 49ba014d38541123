package files

import (
	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// The unsynced writes and their losses in a state file, so that a successor finds and reports a
// loss as this process would have.

// The values of a record in statefile.UnsyncedWrites. save sets them in this order, in which any
// mix of old and new values claims no more than the new ones.
const (
	writeRecorded = iota
	writeFrom
	writeWriter
	writeRequest
	writeSeq
	writeVersion
	writeIndex
	writeChunk
	writeSince
	writeChecked
)

// The values of a record in statefile.LostWrites. One in statefile.UnsyncedWriters has the first
// two.
const (
	lossProgram = iota
	lossUser
	lossAwaited
)

func (w *riskyWrite) values() []uint64 {
	return []uint64{
		flagIf(w.recorded, 1), uint64(w.from), w.last.Writer, w.last.Request, uint64(w.last.Seq), uint64(w.last.Version),
		uint64(w.index), uint64(w.chunk), w.since, w.checked,
	}
}

func (w *riskyWrite) save() {
	for i, value := range w.values()[:writeIndex] {
		w.saved.Set(i, value)
	}
}

func restoredWrite(r statefile.Record) riskyWrite {
	return riskyWrite{
		index: int64(r.Get(writeIndex)), chunk: dfs.ChunkID(r.Get(writeChunk)), from: int64(r.Get(writeFrom)),
		since: r.Get(writeSince), checked: r.Get(writeChecked), recorded: r.Get(writeRecorded) != 0, saved: r,
		last: chunkio.Ack{
			Writer: r.Get(writeWriter), Request: r.Get(writeRequest), Seq: dfs.Seq(r.Get(writeSeq)), Version: dfs.Version(r.Get(writeVersion)),
		},
	}
}

func restoredProgram(r statefile.Record) Program {
	return Program{ID: r.Get(lossProgram), UID: uint32(r.Get(lossUser))}
}

// UnsyncedInodes returns the inode of each unsynced write in a state file. Restore needs their
// permits.
func UnsyncedInodes(state *statefile.File) (inodes []dfs.InodeID) {
	for _, r := range state.Table(statefile.UnsyncedWrites).Records() {
		inodes = append(inodes, dfs.InodeID(r.Key()))
	}
	return inodes
}

func (a *atRisk) restore(state *statefile.File) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.savedWrites, a.savedWriters = state.Table(statefile.UnsyncedWrites), state.Table(statefile.UnsyncedWriters)
	for _, r := range a.savedWrites.Records() {
		w := restoredWrite(r)
		a.insertLocked(a.fileLocked(dfs.InodeID(r.Key()), w.checked), w)
	}
	for _, r := range a.savedWriters.Records() {
		if f := a.files[dfs.InodeID(r.Key())]; f != nil {
			f.writers = append(f.writers, riskyWriter{Program: restoredProgram(r), saved: r})
		} else {
			a.savedWriters.Remove(r)
		}
	}
}

func (l *losses) restore(state *statefile.File) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saved = state.Table(statefile.LostWrites)
	for _, r := range l.saved.Records() {
		l.insertLocked(dfs.InodeID(r.Key()), &loss{Program: restoredProgram(r), awaited: report(r.Get(lossAwaited)), saved: r})
	}
}
