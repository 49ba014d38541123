package files

import "maps"

// The kernel tells a mount of each close of a descriptor, and not whether it was the last of the
// open file. It mostly is. So the tail of the file is settled then, as the close of a File does it:
// a file whose handle is closed with an open tail is settled by the master a second later, which
// gives all its chunks new versions. If more is written all the same, through another descriptor of
// the open file or a mapping, the master is asked anew where to write, and from then on the tail is
// left open until the File is closed.

// pause keeps a file from being written by this client while the tail is settled.
type pause struct {
	f       *File
	closing bool // the last handle for writing
}

// pause begins one, unless somebody is writing, or is likely to go on: then it is nil. end follows.
// closing says that the last handle for writing is being closed.
func (f *File) pause(closing bool) *pause {
	if !f.writes {
		return nil
	}
	select {
	case f.grow <- struct{}{}: // a write that finds no Writer waits for it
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
	// A write that has taken a Writer before that has been counted before: as changing the file,
	// then perhaps as on its way behind, until the handle knows of the write and has the Writer
	// again.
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

// resume gives the Writers back.
func (p *pause) resume() {
	f := p.f
	f.mu.Lock()
	for _, k := range f.chunks {
		k.usable, k.paused = k.usable || k.paused, false
	}
	f.mu.Unlock()
	<-f.grow
}

// end ends the pause. Unless the master has said that the tail is still open, it may have been
// settled: then the Writers are not used any more.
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

// writtenLocked notes that chunk data was written; mu is held.
func (in *inode) writtenLocked() {
	in.modified = true
	if in.finalized {
		in.finalized, in.rewrites = false, true
	}
}
