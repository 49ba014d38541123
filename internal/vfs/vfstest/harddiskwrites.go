package vfstest

import "time"

// A HardDisk takes dirty bytes in pieces, and only a few at a time. The others wait, as under the
// kernel's writeback throttling, and so does the call that submits them.
const (
	writePiece   = 4 << 20
	queuedWrites = 4
)

// SyncDir implements vfs.FS.
func (d *HardDisk) SyncDir(name string) error {
	d.syncMetadata()
	return d.FS.SyncDir(name)
}

// SyncAll implements vfs.FS. It costs one seek, however many files have changed.
func (d *HardDisk) SyncAll() error {
	d.syncMetadata()
	return d.FS.SyncAll()
}

func (d *HardDisk) syncMetadata() {
	d.admit(OpSync)
	d.mu.Lock()
	end := d.writeLocked(nil, 0)
	d.mu.Unlock()
	d.await(end)
}

// writeLocked queues the transfer of n bytes, and returns when it ends. It needs a seek unless it
// continues the writes of a file.
func (d *HardDisk) writeLocked(f *hardDiskFile, n int64) time.Time {
	if d.timing.slowdown > 0 {
		d.head = diskPlace{}
	}
	cost := d.transferTime(n)
	if f == nil || f != d.timing.lastWritten {
		cost += d.seek
	}
	d.timing.lastWritten = f
	return d.timing.enqueue(cost, n)
}

func (f *hardDiskFile) WriteAt(p []byte, off int64) (int, error) {
	f.d.admit(OpWrite)
	return f.wrote(f.File.WriteAt(p, off))
}

func (f *hardDiskFile) WriteVAt(bufs [][]byte, off int64) (int, error) {
	f.d.admit(OpWrite)
	return f.wrote(f.File.WriteVAt(bufs, off))
}

func (f *hardDiskFile) wrote(n int, err error) (int, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	f.dirty += int64(n)
	return n, err
}

func (f *hardDiskFile) WriteOut(off, n int64) {
	f.flush(n, false)
	f.File.WriteOut(off, n)
}

// AwaitWriteOut implements the function of that name in package vfs.
func (f *hardDiskFile) AwaitWriteOut(_, _ int64) error {
	f.awaitWrites()
	return nil
}

func (f *hardDiskFile) Sync() error {
	f.d.admit(OpSync)
	f.d.mu.Lock()
	dirty := f.dirty
	f.d.mu.Unlock()
	f.flush(dirty, true)
	f.awaitWrites()
	return f.File.Sync()
}

func (f *hardDiskFile) awaitWrites() {
	f.d.mu.Lock()
	end := f.writtenAt
	f.d.mu.Unlock()
	f.d.await(end)
}

// flush queues up to n of the file's dirty bytes. A sync moves the head to the file's metadata.
func (f *hardDiskFile) flush(n int64, syncs bool) {
	d, t := f.d, &f.d.timing
	d.mu.Lock()
	defer d.mu.Unlock()
	for n = min(n, f.dirty); n > 0; n = min(n, f.dirty) {
		piece := n
		if n >= 2*writePiece {
			piece = writePiece
		}
		f.dirty, n = f.dirty-piece, n-piece
		if piece >= writePiece {
			d.awaitRoomLocked()
		}
		if f.writtenAt = d.writeLocked(f, piece); piece >= writePiece {
			t.writes = append(t.writes, f.writtenAt)
		}
	}
	if syncs {
		t.lastWritten = nil
	}
}

// awaitRoomLocked waits until the queue takes another piece, and releases mu meanwhile.
func (d *HardDisk) awaitRoomLocked() {
	for t := &d.timing; len(t.writes) >= queuedWrites; {
		first := t.writes[0]
		d.mu.Unlock()
		d.await(first)
		if d.mu.Lock(); len(t.writes) > 0 && t.writes[0].Equal(first) {
			t.writes = t.writes[1:]
		}
	}
}
