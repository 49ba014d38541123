package cli

import "testing"

func TestIsFileSystemRoot(t *testing.T) {
	for dir, want := range map[string]bool{"/proc/": true, "/proc/self": false, t.TempDir(): false, "": false} {
		if IsFileSystemRoot(dir) != want {
			t.Errorf("IsFileSystemRoot(%q) is not %t", dir, want)
		}
	}
}
