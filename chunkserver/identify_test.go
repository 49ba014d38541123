package chunkserver

import (
	"errors"
	"testing"

	"dfs/chunkserver/store"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// A server that could read none of its disks registered under a random id before it exited.
func TestServerWithoutAWorkingDiskTakesNoID(t *testing.T) {
	broken := vfstest.NewInject(vfstest.NewMem())
	broken.SetFaults(func(vfstest.Op) *vfstest.Fault { return &vfstest.Fault{} })
	s := &Server{cfg: Config{Disks: []store.Disk{{Name: "broken", FS: broken}}}.withDefaults()}
	if _, err := s.identify(); !errors.Is(err, dfserr.ErrDiskFailed) || s.id != 0 {
		t.Errorf("the server has the id %v, and the error %v", s.id, err)
	}
}

// The server would otherwise register, and only then find that it cannot format the directory.
func TestServerWithAForeignDirectoryTakesNoID(t *testing.T) {
	dir := vfstest.NewMem()
	if err := dir.Mkdir("photos", 0o755); err != nil {
		t.Fatal(err)
	}
	s := &Server{cfg: Config{Disks: []store.Disk{{Name: "foreign", FS: dir}}}.withDefaults()}
	if _, err := s.identify(); !errors.Is(err, dfserr.ErrNotEmpty) || s.id != 0 {
		t.Errorf("the server has the id %v, and the error %v", s.id, err)
	}
}
