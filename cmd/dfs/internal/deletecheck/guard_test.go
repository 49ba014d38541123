package deletecheck

import (
	"strings"
	"testing"
)

func TestUnknownOverlapForbidsDeletion(t *testing.T) {
	place := func(system fileSystem, inode uint64, mount string, partial bool) Place {
		return Place{ID: ID{system, inode}, system: system, mount: mount, partial: partial}
	}
	disk, other, old := fileSystem{device: 8}, fileSystem{isCluster: true, cluster: 7}, fileSystem{isCluster: true, device: 50}
	for name, c := range map[string]struct {
		src, dst Place
		want     string
	}{
		"old mount and cluster":        {place(ownCluster(), 2, "", false), place(old, 3, "/mnt", false), "which cluster"},
		"old mount and disk":           {place(disk, 2, "/", false), place(old, 3, "/mnt", false), ""},
		"within one old mount":         {place(old, 2, "/mnt", true), place(old, 3, "/mnt", true), ""},
		"second cluster":               {place(ownCluster(), 2, "", false), place(other, 2, "/mnt", true), ""},
		"two parts of another cluster": {place(other, 2, "/a", true), place(other, 3, "/b", false), "are unknown"},
		"renamed top of a mount":       {place(ownCluster(), 2, "/mnt", true), place(ownCluster(), 3, "", false), "are unknown"},
	} {
		err := CheckCopy(c.src, c.dst, Intent{Deletes: true, Forced: true})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if err := CheckCopy(c.src, c.dst, Intent{}); err != nil {
			t.Errorf("%s, without deletions: %v", name, err)
		}
	}
}
