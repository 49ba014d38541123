package vfs

import (
	"cmp"
	"io/fs"

	"golang.org/x/sys/unix"
)

// Usage implements FS with statfs.
func (d *Disk) Usage() (capacity, free int64, err error) {
	st, err := d.statfs()
	capacity, free = Space(&st)
	return capacity, free, err
}

func (d *Disk) statfs() (st unix.Statfs_t, err error) {
	if err := control(d.dir, func(fd int) error { return unix.Fstatfs(fd, &st) }); err != nil {
		return st, &fs.PathError{Op: "statfs", Path: d.Dir(), Err: err}
	}
	return st, nil
}

// Space returns the bytes of a file system. Inodes count as space: a file system that has a tenth
// of its inodes left has at most a tenth of its bytes free.
func Space(st *unix.Statfs_t) (capacity, free int64) {
	unit := int64(cmp.Or(st.Frsize, st.Bsize))
	return int64(st.Blocks) * unit, int64(min(st.Bavail, blocksByInodes(st))) * unit
}

func blocksByInodes(st *unix.Statfs_t) uint64 {
	if st.Ffree >= st.Files { // Btrfs counts none.
		return st.Blocks
	}
	return uint64(float64(st.Blocks) * float64(st.Ffree) / float64(st.Files))
}

// InodesPercent returns the share of a file system's inodes that are used, or 0 if its blocks are
// scarcer.
func InodesPercent(fsys FS) int {
	if counted, ok := fsys.(interface{ InodesPercent() int }); ok {
		return counted.InodesPercent()
	}
	return 0
}

// InodesPercent implements the function of that name.
func (d *Disk) InodesPercent() int {
	st, _ := d.statfs() // It is zero after an error.
	return InodesPercentOf(&st)
}

// InodesPercentOf is InodesPercent for a result of statfs.
func InodesPercentOf(st *unix.Statfs_t) int {
	if blocksByInodes(st) >= min(st.Bavail, st.Blocks) {
		return 0
	}
	return int(100 - 100*float64(st.Ffree)/float64(st.Files))
}
