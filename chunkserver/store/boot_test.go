package store

import (
	"errors"
	"strings"
	"testing"

	"dfs/internal/vfs/vfstest"
)

func TestWhichRebootsArePowerFailures(t *testing.T) {
	for history, want := range map[string]bool{
		"kill":                                  false,
		"kill reboot":                           true,
		"stop reboot":                           false,
		"kill start stop reboot":                false,
		"stop reboot start kill":                false,
		"stop reboot start stop reboot":         false,
		"stop start kill reboot":                true,
		"stop reboot start kill reboot":         true,
		"stop reboot !write start kill reboot":  true,
		"kill reboot start stop":                true,
		"kill reboot start stop reboot":         true,
		"kill reboot start recover stop reboot": false,
		"!syncfs stop reboot":                   true,
	} {
		t.Run(history, func(t *testing.T) {
			mem := formatted(t, vfstest.NewCrashable())
			disk := vfstest.NewInject(mem)
			var s *Store
			for step := range strings.FieldsSeq("start recover write " + history + " start") {
				switch step {
				case "start":
					s = openStore(t, disk, testOptions())
				case "recover":
					must(t, s.PersistBootID())
				case "write":
					r, err := s.Create(1, 1)
					must(t, err)
					next(t, r, write(0, fill(1, 100)))
				case "kill":
					s.Kill()
				case "stop":
					must(t, s.Close())
				case "reboot":
					mem = mem.CrashKeepNothing()
					disk = vfstest.NewInject(mem)
				default: // operations of one kind fail until the reboot
					disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
						if "!"+string(op.Kind) == step {
							return &vfstest.Fault{Err: errors.ErrUnsupported}
						}
						return nil
					})
				}
			}
			if got := s.Rebooted(); got != want {
				t.Fatalf("Rebooted returns %v", got)
			}
			if !want && !strings.HasPrefix(history, "kill reboot") && len(readAll(t, replica(t, s, 1))) != 100 {
				t.Error("the write is lost")
			}
		})
	}
}

// A failed disk still serves its replicas, but nothing has synced them.
func TestStopWithAFailedDiskIsNotClean(t *testing.T) {
	good, bad := formatted(t, vfstest.NewCrashable()), Disk{Name: "/bad", FS: vfstest.NewMem()}
	must(t, Format(bad, Identity{Cluster: testCluster, Server: testServer, Disk: 2}))
	s, err := Open(t.Context(), []Disk{{Name: "/disk", FS: good}, bad}, testOptions())
	must(t, err)
	must(t, s.PersistBootID())
	_ = s.disks[1].markFailed("sync", errors.New("injected"))
	must(t, s.Close())
	if !openStore(t, good.CrashKeepNothing(), testOptions()).Rebooted() {
		t.Error("the reboot counts as clean")
	}
}
