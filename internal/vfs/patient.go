package vfs

import (
	"io/fs"
	"time"

	"dfs/internal/dfserr"
)

// descriptorWait is how long Patiently waits.
const descriptorWait = time.Minute

// Patiently repeats a call while no descriptor is free. It is for calls whose failure would stop a
// master or fail a disk.
func Patiently[T any](call func() (T, error)) (T, error) {
	for began := time.Now(); ; <-time.After(100 * time.Millisecond) {
		if result, err := call(); !dfserr.IsShortage(err) || time.Since(began) > descriptorWait {
			return result, err
		}
	}
}

// Patient is a Disk that resolves names with Patiently.
type Patient struct{ *Disk }

// OpenFile implements FS.
func (p Patient) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	return Patiently(func() (File, error) { return p.Disk.OpenFile(name, flag, perm) })
}

// ReadDir implements FS.
func (p Patient) ReadDir(name string) ([]fs.DirEntry, error) {
	return Patiently(func() ([]fs.DirEntry, error) { return p.Disk.ReadDir(name) })
}

// Stat implements FS.
func (p Patient) Stat(name string) (fs.FileInfo, error) {
	return Patiently(func() (fs.FileInfo, error) { return p.Disk.Stat(name) })
}

// Rename implements FS.
func (p Patient) Rename(oldname, newname string) error {
	_, err := Patiently(func() (any, error) { return nil, p.Disk.Rename(oldname, newname) })
	return err
}

// Remove implements FS.
func (p Patient) Remove(name string) error {
	_, err := Patiently(func() (any, error) { return nil, p.Disk.Remove(name) })
	return err
}
