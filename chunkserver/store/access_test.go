package store

import (
	"testing"

	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func TestAccessRecordSurvivesADamagedDisk(t *testing.T) {
	disks := []Disk{{Name: "a", FS: vfstest.NewMem()}, {Name: "b", FS: vfstest.NewMem()}}
	for i, d := range disks {
		if err := Format(d, Identity{Cluster: 1, Server: 1, Disk: uint64(i + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	s, err := Open(t.Context(), disks, Options{Cluster: 1, Server: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.StoreAccess(5, []byte("sealed")); err != nil {
		t.Fatal(err)
	}
	if err := vfs.WriteFile(disks[0].FS, accessFile, []byte("a very high index"), 0o644); err != nil {
		t.Fatal(err)
	}
	if index, sealed := s.LoadAccess(); index != 5 || string(sealed) != "sealed" {
		t.Errorf("got %q at index %d", sealed, index)
	}
}
