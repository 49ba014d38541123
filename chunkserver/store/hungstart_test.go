package store

import (
	"io/fs"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// lateListing is a disk whose listing stops for two minutes. The given calls hang meanwhile.
type lateListing struct {
	*vfstest.HardDisk
	hang []vfstest.OpKind
}

func (d lateListing) ReadDir(name string) ([]fs.DirEntry, error) {
	if name == chunksDir+"/80" {
		d.Hang(d.hang...)
		time.Sleep(2 * time.Minute)
		d.Resume()
	}
	return d.HardDisk.ReadDir(name)
}

func TestDiskHangsWhileItIsListed(t *testing.T) {
	device := []vfstest.OpKind{vfstest.OpSync, vfstest.OpRead}
	for name, tc := range map[string]struct {
		late   []string
		hang   []vfstest.OpKind
		failed bool
		want   []string
	}{
		"one disk hangs":      {late: []string{"a"}, hang: device, want: []string{"a"}},
		"a failed disk hangs": {late: []string{"a"}, hang: device, failed: true, want: []string{"a"}},
		"a large directory":   {late: []string{"a"}},
		"all disks pause":     {late: []string{"a", "b"}, hang: device},
	} {
		bubble.Test(t, func(t *testing.T) {
			var disks []Disk
			for i, name := range []string{"a", "b"} {
				d := Disk{Name: name, FS: vfstest.NewMem()}
				must(t, Format(d, Identity{Cluster: 1, Server: 1, Disk: uint64(i + 1)}))
				if slices.Contains(tc.late, name) {
					if tc.failed {
						must(t, vfs.WriteFile(d.FS, failedFile, []byte("I/O error\n"), 0o644))
					}
					d.FS = lateListing{vfstest.NewHardDisk(d.FS), tc.hang}
				}
				disks = append(disks, d)
			}
			var aside Aside
			began := time.Now()
			s, err := Open(t.Context(), disks, Options{Aside: &aside})
			must(t, err)
			if took := time.Since(began); tc.want != nil && took > time.Minute {
				t.Errorf("%s: the store has opened after %v", name, took)
			}
			if !slices.Equal(aside.Names, tc.want) || len(s.unopened) != len(tc.want) || aside.Returned() {
				t.Errorf("%s: the disks %v are set aside, and have returned: %v", name, aside.Names, aside.Returned())
			}
			if time.Sleep(2 * time.Minute); aside.Returned() != (tc.want != nil) {
				t.Errorf("%s: Returned is %v in the end", name, aside.Returned())
			}
			must(t, s.Close())
			unlock, err := lockDisk(disks[0])
			must(t, err)
			must(t, unlock.Close())
		})
	}
}
