package files

import "maps"

// The kernel notifies a mount of each close of a descriptor, but not of whether it was the last one
// of the open file. It usually is, so the client finalizes the tail then, as File.Close does.
// Otherwise the leader would finalize it a second after the handle's release, which gives all
// chunks new versions. If the file is written again, through another descriptor or a mapping, the
// client locates its chunks again, and from then on leaves the tail open until the File is closed.

// pause blocks this client's writes to a file while its tail is being finalized.
type pause struct {
	f       *File
	closing bool // the last write handle is being closed
}

// pause starts a pause, and the caller must call end. It returns nil if a write is in progress or
// more are likely. closing says that the last write handle is being closed.
func (f *File) pause(closing bool) *pause {
	if !f.isWriter() {
		return nil
	}
	select {
	case f.grow <- struct{}{}: // a write that finds no usable Writer waits for grow
	default:
		return nil
	}
	f.mu.Lock()
	p := &pause{f, closing}
	if !closing && (f.rewrites || f.streams.Load() > 0) {
		f.mu.Unlock()
		<-f.grow
		return nil
	}
	for _, k := range f.chunks {
		k.usable, k.paused = false, k.usable
	}
	f.tail, f.tailOpen = -1, false
	f.mu.Unlock()
	// A write that took a Writer earlier has already been counted: first in changing, and then
	// possibly as in flight, until its acknowledgement makes the Writer usable again.
	if f.changing.Load() > 0 || f.inFlight.Load() > 0 || f.pending.InFlight(false) || f.hasWriters() {
		p.resume()
		return nil
	}
	return p
}

func (f *File) hasWriters() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range f.chunks {
		if k.usable {
			return true
		}
	}
	return false
}

// resume makes the paused Writers usable again.
func (p *pause) resume() {
	f := p.f
	f.mu.Lock()
	for _, k := range f.chunks {
		k.usable, k.paused = k.usable || k.paused, false
	}
	f.mu.Unlock()
	<-f.grow
}

// end ends the pause. Unless the leader has reported that the tail is still open, it may be
// finalized, so the Writers stay unusable.
func (p *pause) end() {
	if p == nil {
		return
	}
	f := p.f
	f.mu.Lock()
	if f.tailOpen {
		f.mu.Unlock()
		p.resume()
		return
	}
	maps.DeleteFunc(f.chunks, func(_ int64, k *openChunk) bool { return !k.usable && k.idle() })
	f.finalized, f.rewrites = !p.closing, f.rewrites && !p.closing
	f.mu.Unlock()
	f.pending.Finalized()
	<-f.grow
}

// writtenLocked records that chunk data was written.
func (in *inode) writtenLocked() {
	in.modified = true
	if in.finalized {
		in.finalized, in.rewrites = false, true
	}
}
