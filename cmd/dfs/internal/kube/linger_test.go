package kube

import (
	"os"
	"testing"
)

func TestInUse(t *testing.T) {
	const dir = "/var/lib/dfs-csi/csi.dfs/mounts/dfs"
	for mount, want := range map[string]bool{
		"0:50 /volumes/a/data /data":       true,
		"0:50 /volumes/a/data /mounts/dfs": true,
		"0:50 / /data":                     true,
		"0:51 /volumes/a/data /data":       false,
		"0:50 / /host" + dir:               false,
		"0:50 /volumes/a/data /k/pods/1/volumes/kubernetes.io~csi/a/mount": false,
		"0:50 /volumes/a/data/b /k/pods/1/volume-subpaths/a/main/0":        false,
	} {
		proc := t.TempDir()
		for process, mount := range map[string]string{"/self": "0:50 / " + dir, "/1": "0:50 / " + dir, "/2": mount} {
			must(t, os.Mkdir(proc+process, 0o700))
			must(t, os.WriteFile(proc+process+"/mountinfo", []byte("9 8 "+mount+" rw - fuse.dfs m:/k8s rw\n"), 0o600))
		}
		if inUse(proc, dir) != want {
			t.Errorf("%s: want %v", mount, want)
		}
	}
}
