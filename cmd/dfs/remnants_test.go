package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestFsckListsSurvivingReplicas: for an unreadable chunk, fsck names the chunkservers that may
// still have it, and gives advice.
func TestFsckListsSurvivingReplicas(t *testing.T) {
	r := newRig(t)
	r.files()
	at := time.Date(2026, 11, 22, 10, 11, 12, 0, time.UTC)
	old := remnant{Server: "01", Addr: "h1:7410", State: "live", Worth: "old"}
	dead := remnant{Server: "02", Addr: "h2:7410", State: "dead", Worth: "whole", HeardAt: at}
	back := remnant{Server: "03", State: "returning", Worth: "whole", HeardAt: at}
	bad := remnant{Server: "05", Addr: "h5:7410", State: "live", Worth: "damaged"}
	gone := remnant{Server: "04", Addr: "h4:7410", State: "live", Worth: "lost"}
	r.fs.found = []finding{
		{Path: "/a b", Chunk: "aa", Problem: "missing", Want: 3, Left: []remnant{old, dead}, Revertible: true},
		{Path: "/a b", Chunk: "ab", Index: 1, Problem: "missing", Want: 3, Left: []remnant{dead, back, gone}},
		{Path: "/b", Chunk: "ac", Problem: "missing", Want: 1, Left: []remnant{gone}},
		{Path: "/c", Chunk: "ad", Problem: "missing", Want: 1, Left: []remnant{old}},
		{Path: "/d", Chunk: "af", Problem: "corrupt", Want: 1, Left: []remnant{bad}},
		{Path: "/e", Chunk: "ae", Problem: "under-replicated", Want: 3, Live: 2},
	}
	r.fs.fsck.MissingChunks = 4
	code, out, _ := r.run("admin", "fsck", "/")
	_, out, _ = strings.Cut(out, "\n\n\n")
	out, _, _ = strings.Cut(out, "\n\nStatus")
	want := `/a b: MISSING chunk 0 aa of size 0 B
  h1:7410: of an earlier day, or not known of which
  h2:7410: dead, not heard since 2026-11-22 10:11:12; may have everything

/a b: MISSING chunk 1 ab of size 0 B
  h2:7410: dead, not heard since 2026-11-22 10:11:12; may have everything
  chunkserver 03: is back and has not told yet what it has; may have everything
  h4:7410: lost
  To do: start h2:7410 again, with the disks.
  Only where nothing better will come back, have the file go on with the best that is left: dfs admin revert '/a b'

/b: MISSING chunk 0 ac of size 0 B
  h4:7410: lost
  To do: take the file from a copy elsewhere, or remove it. Nothing is left, and nobody is waited for.

/c: MISSING chunk 0 ad of size 0 B
  h1:7410: of an earlier day, or not known of which
  To do: look again in a minute. What is there is being compared.

/d: CORRUPT chunk 0 af: 0 of 1 replicas are good
  h5:7410: some bytes cannot be read
  To do: the rest of the file can be read. Bytes that no replica has good are lost; they are good again once they are written anew.

/e:  Under replicated ae. Target Replicas is 3 but found 2 live replica(s).`
	if diff := cmp.Diff(want, out); code != 1 || diff != "" {
		t.Errorf("exit %d (-want +got):\n%s", code, diff)
	}
	_, out, _ = r.run("admin", "fsck", "--json", "/")
	if line := `"left":[{"server":"01","address":"h1:7410","state":"live","worth":"old"},{"server":"02","address":"h2:7410","state":"dead","worth":"whole","heard":"2026-11-22T10:11:12Z"}],"revertible":true}`; !strings.Contains(out, line) {
		t.Errorf("want %s in\n%s", line, out)
	}
}

func TestRevert(t *testing.T) {
	r := newRig(t)
	r.files()
	old := remnant{Server: "01", Addr: "h1:7410", State: "live", Worth: "old"}
	r.fs.found = []finding{
		{Path: "/g/a.txt", Chunk: "aa", Problem: "missing", Left: []remnant{old}, Revertible: true},
		{Path: "/g/a.txt", Chunk: "ab", Index: 1, Problem: "missing"},
	}
	refused := "revert: `/g/a.txt': Chunk 1: nothing is left\n"
	for _, c := range []struct{ args, out, errOut string }{
		{
			"-plan /g/a.txt",
			"/g/a.txt: chunk 0 would go on with the replica at h1:7410: of an earlier day, or not known of which\nWhat only others have would be lost. To do so: dfs admin revert /g/a.txt\n",
			refused,
		},
		{
			"--json --plan /g/a.txt",
			`{"path":"/g/a.txt","index":0,"chunk":"aa","taken":{"server":"01","address":"h1:7410","state":"live","worth":"old"},"plan":true}` + "\n" +
				`{"path":"/g/a.txt","index":1,"chunk":"ab","refusal":"nothing is left","plan":true}` + "\n", refused,
		},
		{"/g/a.txt", "/g/a.txt: chunk 0 goes on with the replica at h1:7410: of an earlier day, or not known of which\n", refused},
		{"/g/a.txt", "", refused},
		{"/g/big.bin", "/g/big.bin: no chunk needs this\n", ""},
		{"/nope", "", "revert: `/nope': No such file or directory\n"},
	} {
		code, out, errOut := r.run(append([]string{"admin", "revert"}, strings.Fields(c.args)...)...)
		if out != c.out || errOut != c.errOut || (code == 0) != (c.errOut == "") {
			t.Errorf("revert %s: exit %d\n%s%s", c.args, code, out, errOut)
		}
	}
}
