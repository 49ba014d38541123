package vfstest

import (
	"io/fs"
	"sync"
	"time"

	"dfs/internal/vfs"
)

// The figures of a HardDisk.
const (
	seekTime       = time.Second / 120
	bytesPerSecond = 200e6
	cachePage      = 4 << 10
	kernelAhead    = 128 << 10 // what the kernel reads ahead for a sequential reader
	nearAhead      = 1 << 20   // the head passes over so many bytes without a seek
)

// HardDisk is a decorator that counts what reads would cost on a hard disk behind the page cache.
// Each file lies in one piece, far from all others. Writes and metadata cost nothing, and no call
// takes time, until TakeTime is called. It is safe for concurrent use.
type HardDisk struct {
	vfs.FS

	seek, byteTime time.Duration
	direct         bool // its files are vfs.DirectReaders

	mu     sync.Mutex
	cached map[diskPlace]time.Time // guarded by mu; the pages in the cache, and when each arrives
	head   diskPlace               // guarded by mu
	cost   DiskCost                // guarded by mu
	timing diskTiming              // guarded by mu
}

// diskPlace is the start of a page of a file.
type diskPlace struct {
	name string
	off  int64
}

// DiskCost is the work of a HardDisk.
type DiskCost struct {
	Reads, Seeks int
	Bytes        int64
	Busy         time.Duration
}

// DiskTime returns the cost as a multiple of the time that the transfer of n bytes takes.
func (c DiskCost) DiskTime(n int64) float64 { return c.Busy.Seconds() * bytesPerSecond / float64(n) }

func (d *HardDisk) transferTime(n int64) time.Duration { return time.Duration(n) * d.byteTime }

// NewHardDisk returns a HardDisk that keeps its files in inner.
func NewHardDisk(inner vfs.FS) *HardDisk {
	return &HardDisk{FS: inner, seek: seekTime, byteTime: time.Second / bytesPerSecond, cached: map[diskPlace]time.Time{}}
}

// NewSATASSD is like NewHardDisk, for a device that seeks in 0.1 ms, transfers 500 MB/s, and has
// direct reads.
func NewSATASSD(inner vfs.FS) *HardDisk {
	d := NewHardDisk(inner)
	d.seek, d.byteTime, d.direct = 100*time.Microsecond, 2*time.Nanosecond, true
	return d
}

// Cold empties the page cache, and returns what work then costs.
func (d *HardDisk) Cold(work func()) DiskCost {
	d.mu.Lock()
	clear(d.cached)
	d.head, d.cost = diskPlace{}, DiskCost{}
	d.mu.Unlock()
	work()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cost
}

// OpenFile implements vfs.FS.
func (d *HardDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	d.admit(OpOpen)
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	file := &hardDiskFile{File: f, d: d, name: name, next: -1}
	if d.direct {
		return directFile{file}, nil
	}
	return file, nil
}

type hardDiskFile struct {
	vfs.File
	d    *HardDisk
	name string
	next int64 // guarded by d.mu; where the last read has ended

	dirty     int64     // guarded by d.mu; written bytes that are only in the cache
	writtenAt time.Time // guarded by d.mu; when the disk has served the file's writes
}

func (f *hardDiskFile) ReadAt(p []byte, off int64) (int, error) {
	f.d.admit(OpRead)
	f.d.mu.Lock()
	end, ahead := off+int64(len(p)), int64(0)
	if _, cached := f.d.cached[diskPlace{f.name, (end - 1) / cachePage * cachePage}]; off == f.next && !cached {
		ahead = kernelAhead
	}
	f.next = end
	f.d.mu.Unlock()
	f.ReadAhead(off, end+ahead-off)
	arrives, _ := f.arrival(off, end)
	f.d.await(arrives)
	f.forget(off, end)
	return f.File.ReadAt(p, off)
}

// arrival returns when the requested pages of a range are in the cache, and whether those are all.
func (f *hardDiskFile) arrival(off, end int64) (last time.Time, all bool) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	all = true
	for page := off / cachePage * cachePage; page < end; page += cachePage {
		at, cached := f.d.cached[diskPlace{f.name, page}]
		if all = all && cached; at.After(last) {
			last = at
		}
	}
	return last, all
}

// Cached reports whether a read of a range would return at once.
func (f *hardDiskFile) Cached(off, n int64) bool {
	at, all := f.arrival(off, off+n)
	return all && !at.After(time.Now())
}

// forget evicts a range from the cache of a disk that is Uncached.
func (f *hardDiskFile) forget(off, end int64) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	for page := off / cachePage * cachePage; f.d.timing.uncached && page < end; page += cachePage {
		delete(f.d.cached, diskPlace{f.name, page})
	}
}

// ReadAhead brings a range into the cache, with one read for each run of missing pages.
func (f *hardDiskFile) ReadAhead(off, n int64) {
	size, _ := f.Size() // a closed file costs nothing
	d := f.d
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.cost
	var missing []diskPlace
	for page := (diskPlace{f.name, off / cachePage * cachePage}); page.off < min(size, off+n); page.off += cachePage {
		if _, cached := d.cached[page]; cached {
			continue
		}
		if missing == nil || page != d.head {
			d.beginReadLocked(page)
		}
		missing = append(missing, page)
		d.readLocked(page, cachePage)
	}
	if missing == nil {
		return
	}
	arrives := d.enqueueReadLocked(before)
	for _, page := range missing {
		d.cached[page] = arrives
	}
}

// beginReadLocked counts a read, and the head's way to its first page.
func (d *HardDisk) beginReadLocked(to diskPlace) {
	d.cost.Reads++
	if gap := to.off - d.head.off; to.name == d.head.name && gap >= 0 && gap <= nearAhead {
		d.cost.Busy += d.transferTime(gap)
		return
	}
	d.cost.Seeks++
	d.cost.Busy += d.seek
}

// readLocked counts the transfer of n bytes.
func (d *HardDisk) readLocked(from diskPlace, n int64) {
	d.head = diskPlace{from.name, from.off + n}
	d.cost.Bytes += n
	d.cost.Busy += d.transferTime(n)
}

// enqueueReadLocked queues what was counted since the cost was before, and returns when that ends.
func (d *HardDisk) enqueueReadLocked(before DiskCost) time.Time {
	d.timing.lastWritten = nil
	return d.timing.enqueue(d.cost.Busy-before.Busy, d.cost.Bytes-before.Bytes)
}

type directFile struct{ *hardDiskFile }

// ReadDirect implements vfs.DirectReader.
func (f directFile) ReadDirect(p []byte, off int64) (int, error) {
	d := f.d
	d.admit(OpRead)
	d.mu.Lock()
	before := d.cost
	d.beginReadLocked(diskPlace{f.name, off})
	d.readLocked(diskPlace{f.name, off}, int64(len(p)))
	arrives := d.enqueueReadLocked(before)
	d.mu.Unlock()
	d.await(arrives)
	return f.File.ReadAt(p, off)
}
