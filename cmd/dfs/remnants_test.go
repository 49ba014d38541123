package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/client"
)

// TestFsckListsSurvivingReplicas: for an unreadable chunk, fsck names the chunkservers that may
// still have it, and gives advice.
func TestFsckListsSurvivingReplicas(t *testing.T) {
	r := newRig(t)
	r.files()
	at := time.Date(2026, 11, 22, 10, 11, 12, 0, time.UTC)
	old := client.Remnant{Server: 1, Addr: "h1:7410", State: "live", Worth: "old"}
	dead := client.Remnant{Server: 2, Addr: "h2:7410", State: "dead", Worth: "whole", HeardAt: at}
	back := client.Remnant{Server: 3, State: "returning", Worth: "whole", HeardAt: at}
	bad := client.Remnant{Server: 5, Addr: "h5:7410", State: "live", Worth: "damaged"}
	gone := client.Remnant{Server: 4, Addr: "h4:7410", State: "live", Worth: "lost"}
	r.staged.found = []client.Finding{
		{Path: "/a b", Chunk: 0xaa, Problem: "missing", Want: 3, Left: &client.Remains{Replicas: []client.Remnant{old, dead}, Revertible: true}},
		{Path: "/a b", Chunk: 0xab, Index: 1, Problem: "missing", Want: 3, Left: &client.Remains{Replicas: []client.Remnant{dead, back, gone}}},
		{Path: "/b", Chunk: 0xac, Problem: "missing", Want: 1, Left: &client.Remains{Replicas: []client.Remnant{gone}}},
		{Path: "/c", Chunk: 0xad, Problem: "missing", Want: 1, Left: &client.Remains{Replicas: []client.Remnant{old}}},
		{Path: "/d", Chunk: 0xaf, Problem: "corrupt", Want: 1, Left: &client.Remains{Replicas: []client.Remnant{bad}}},
		{Path: "/e", Chunk: 0xae, Problem: "under-replicated", Want: 3, Live: 2},
	}
	r.staged.fsck.MissingChunks = 4
	code, out, _ := r.run("admin", "fsck", "/")
	_, out, _ = strings.Cut(out, "\n\n\n")
	out, _, _ = strings.Cut(out, "\n\nStatus")
	want := `/a b: MISSING chunk 0 00000000000000aa of size 0 B
  h1:7410: stale, or of unknown age
  h2:7410: dead, no heartbeat since 2026-11-22 10:11:12; may be complete

/a b: MISSING chunk 1 00000000000000ab of size 0 B
  h2:7410: dead, no heartbeat since 2026-11-22 10:11:12; may be complete
  chunkserver 0000000000000003: has reconnected, but has not reported its replicas yet; may be complete
  h4:7410: lost
  To do: restart h2:7410 with the original disks.
  If no newer replica can be recovered, accept the data loss and use the best surviving one: dfs admin revert '/a b'

/b: MISSING chunk 0 00000000000000ac of size 0 B
  h4:7410: lost
  To do: restore the file from a backup, or remove it. No replica survives, and no offline chunkserver has one.

/c: MISSING chunk 0 00000000000000ad of size 0 B
  h1:7410: stale, or of unknown age
  To do: check again in a minute. The cluster is comparing the surviving replicas.

/d: CORRUPT chunk 0 00000000000000af: 0 of 1 replicas are good
  h5:7410: corrupt, some bytes cannot be read
  To do: copy what you can read of the file, because every replica is corrupt. Overwrite any bytes that stay unreadable. If the chunk stays listed, replace the file by the copy, and delete the snapshots that have it.

/e:  Under replicated 00000000000000ae. Target Replicas is 3 but found 2 live replica(s).`
	if diff := cmp.Diff(want, out); code != 1 || diff != "" {
		t.Errorf("exit %d (-want +got):\n%s", code, diff)
	}
	_, out, _ = r.run("admin", "fsck", "--json", "/")
	if line := `"left":[{"server":"0000000000000001","address":"h1:7410","state":"live","worth":"old"},{"server":"0000000000000002","address":"h2:7410","state":"dead","worth":"whole","heard":"2026-11-22T10:11:12Z"}],"revertible":true}`; !strings.Contains(out, line) {
		t.Errorf("want %s in\n%s", line, out)
	}
}

func TestRevert(t *testing.T) {
	r := newRig(t)
	r.files()
	old := client.Remnant{Server: 1, Addr: "h1:7410", State: "live", Worth: "old"}
	r.staged.found = []client.Finding{
		{Path: "/g/a.txt", Chunk: 0xaa, Problem: "missing", Left: &client.Remains{Replicas: []client.Remnant{old}, Revertible: true}},
		{Path: "/g/a.txt", Chunk: 0xab, Index: 1, Problem: "missing"},
	}
	refused := "revert: `/g/a.txt': Chunk 1: nothing is left\n"
	for _, c := range []struct{ args, out, errOut string }{
		{
			"-plan /g/a.txt",
			"/g/a.txt: chunk 0 would revert to the replica at h1:7410: stale, or of unknown age\nData that only other replicas have would be lost, also in snapshots. To revert, run: dfs admin revert /g/a.txt\n",
			refused,
		},
		{
			"--json --plan /g/a.txt",
			`{"path":"/g/a.txt","index":0,"chunk":"00000000000000aa","taken":{"server":"0000000000000001","address":"h1:7410","state":"live","worth":"old"},"plan":true}` + "\n" +
				`{"path":"/g/a.txt","index":1,"chunk":"00000000000000ab","refusal":"nothing is left","plan":true}` + "\n", refused,
		},
		{"/g/a.txt", "/g/a.txt: chunk 0 reverted to the replica at h1:7410: stale, or of unknown age\n", refused},
		{"/g/a.txt", "", refused},
		{"/g/big.bin", "/g/big.bin: no chunk needs to be reverted\n", ""},
		{"/nope", "", "revert: `/nope': No such file or directory\n"},
	} {
		code, out, errOut := r.run(append([]string{"admin", "revert"}, strings.Fields(c.args)...)...)
		if out != c.out || errOut != c.errOut || (code == 0) != (c.errOut == "") {
			t.Errorf("revert %s: exit %d\n%s%s", c.args, code, out, errOut)
		}
	}
}

// Only 'dfs admin fsck' covers snapshots by default, and its advice for them can be followed.
func TestFsckOfSnapshots(t *testing.T) {
	r := newRig(t)
	left := func(state, worth string) *client.Remains {
		return &client.Remains{Replicas: []client.Remnant{{Server: 2, Addr: "h2:7410", State: state, Worth: worth}}}
	}
	r.staged.found = []client.Finding{
		{Path: "/.snapshot/s/a", Chunk: 0xaa, Problem: "missing", Snapshot: 7, Ownerless: true, Left: left("dead", "whole")},
		{Path: "/.snapshot/s/b", Chunk: 0xab, Problem: "missing", Snapshot: 7, Left: left("live", "lost")},
		{Path: "/.snapshot/s/c", Chunk: 0xac, Problem: "missing", Snapshot: 7, Ownerless: true, Left: left("live", "stuck")},
		{Path: "/.snapshot/s/d", Chunk: 0xad, Problem: "missing", Snapshot: 7, StateLost: true},
	}
	if out := r.ok("fsck", "/"); strings.Contains(out, ".snapshot") {
		t.Errorf("dfs fsck prints:\n%s", out)
	}
	r.staged.report.Missing, r.staged.report.RepairsScanned = 1, true
	r.expectAll(
		typed{"admin fsck /", 0, "keep the rest of the snapshots: dfs admin revert --give-up 00000000000000aa /.snapshot/s/b"},
		typed{"admin fsck /", 0, "replace or remove the live file that shares the chunk"},
		typed{"admin fsck /", 0, "has free space. If the disk hangs, wait for it, or reboot its machine. /.snapshot/s/d"},
		typed{"admin fsck /", 0, "They count as missing until the snapshot is deleted. The master counts 1 chunk without"},
		typed{"admin revert --give-up /.snapshot/s/a", 255, "takes the ids of chunks"},
		typed{"admin revert --give-up 00000000000000ab", 1, "a file still has it"},
		typed{"admin revert --give-up 00000000000000ff", 1, "Chunk 00000000000000ff: it no longer exists"},
		typed{"admin revert --plan --give-up 00000000000000aa", 0, "even if a replica returns h2:7410: dead; may be complete"},
		typed{"admin revert --give-up 00000000000000aa", 0, "is given up"},
		typed{"admin fsck /", 0, "/.snapshot/s/a: chunk 0 00000000000000aa of size 0 B was given up"},
	)
}

// Fsck used to call the data of an absent disk lost, and to suggest only a revert.
func TestAdviceForAnAbsentDisk(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 3)
	r.staged.report.Missing = 1
	s := r.staged.report.Servers[0]
	left := &client.Remains{Replicas: []client.Remnant{{Server: s.Server, Addr: s.Addr, State: "live", Worth: "lost"}}, Revertible: true}
	r.staged.found = []client.Finding{{Path: "/f", Chunk: 0xaa, Problem: "missing", Left: left}}
	for want, disk := range map[string]client.DiskReport{
		"the disk /b of s1 may not be mounted": {Dir: "/b", Unmounted: true},
		"the disk /b of s1 has failed":         {Dir: "/b", Failed: true},
	} {
		r.staged.report.Disks = map[client.ServerID][]client.DiskReport{s.Server: {{Dir: "/a"}, disk}}
		r.expect("admin fsck /", 0, "may be on an absent disk")
		r.expect("admin fsck /", 0, "Check first: "+want)
		r.expect("admin health", 2, "1 chunk cannot be read, and "+want)
	}
}
