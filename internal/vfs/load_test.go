package vfs

import (
	"errors"
	"os"
	"testing"
)

func TestLoadOf(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.MkdirAll(dir+"/sda/sda1", 0o755), os.Symlink("sda/sda1", dir+"/8:1"), os.Symlink("sda", dir+"/8:0"),
		os.WriteFile(dir+"/sda/stat", []byte("   10 1 4 1   20 1 6 1 0 1 1\n"), 0o644),
		os.WriteFile(dir+"/sda/sda1/stat", []byte("1 1 1 1 1 1 1 1 0 1 1\n"), 0o644),
		os.MkdirAll(dir+"/dm-0/slaves/sda1", 0o755), os.WriteFile(dir+"/dm-0/stat", []byte("1 1 1 1 1 1 1 1 0 1 1\n"), 0o644),
		os.Mkdir(dir+"/nvme0n1", 0o755), os.WriteFile(dir+"/nvme0n1/stat", []byte("0 0 0 0 0 0 0 0 0 0 0\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
	for device, want := range map[string]Load{"8:0": {30, 5120}, "8:1": {30, 5120}, "0:40": {}, "dm-0": {}, "nvme0n1": {}} {
		if got, known := LoadOf(&Disk{sysDir: dir + "/" + device}); got != want || known != (want != Load{}) {
			t.Errorf("%s: got %v, %v, want %v", device, got, known, want)
		}
	}
}
