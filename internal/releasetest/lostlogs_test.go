package releasetest

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// Release 0.6.0 marks no chunks, so the files that a power failure has left unreadable under it
// need a revert. Their logs are missing, or have only their headers.
func TestRevertOfAnEarlierReleasesLosses(t *testing.T) {
	suite.Later(t)
	suite.NoRace(t)
	suite.Need(t, suite.FUSE)
	p, k := newProgram(t), &keeper{t: t, ctx: t.Context()}
	dir, mnt, old := filepath.Join(p.dir, "cluster"), filepath.Join(p.dir, "mnt"), *p
	old.bin = suite.Release(t, "3a072056")
	expect := func(p *program, want int, args ...string) string {
		t.Helper()
		status, out := p.run(args...)
		if status != want {
			t.Fatalf("dfs %q: exit status %d\n%s", args, status, out)
		}
		return out
	}
	cl, err := testcluster.StartProcesses(k.ctx, old.bin, dir, 3)
	k.must(err)
	t.Cleanup(func() { cl.Close() })
	k.must(os.Mkdir(mnt, 0o755))
	expect(&old, 0, "mount", "-d", cl.Masters()[0], mnt)
	t.Cleanup(func() { old.run("umount", mnt) })
	logs := map[string]client.ChunkID{"/absent": 0, "/short": 0, "/read": 0, "/unnoticed": 0}
	for name := range logs {
		k.must(os.WriteFile(mnt+name, pattern(1, 0, 20_000), 0o644))
		var file struct{ Chunks []struct{ ID string } } // Today's SDK refuses that cluster.
		k.must(json.Unmarshal([]byte(expect(&old, 0, "fileinfo", "--json", "--masters", cl.Masters()[0], name)), &file))
		logs[name], err = dfs.ParseChunkID(file.Chunks[0].ID)
		k.must(err)
	}
	expect(&old, 0, "umount", mnt)
	k.must(cl.KillMaster(k.ctx))
	for i, node := range cl.Nodes("chunkserver") {
		k.must(cl.KillChunkserver(k.ctx, i))
		k.must(os.RemoveAll(filepath.Join(node.DataDir, "boot"))) // as if the machine had another boot id
		k.must(errors.Join(os.Remove(logOf(node, logs["/absent"])), os.Truncate(logOf(node, logs["/short"]), 64)))
	}
	awaitMissing := func(p *program, name string) {
		t.Helper()
		for end := time.Now().Add(2 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
			if _, out := p.run("admin", "fsck", name); strings.Contains(out, "dfs admin revert "+name) && !strings.Contains(out, "may be complete") {
				return
			} else if time.Now().After(end) {
				t.Fatal(out)
			}
		}
	}
	expect(&old, 0, "local", "up", "--dir", dir)
	awaitMissing(&old, "/short")
	expect(&old, 0, "local", "down", "--dir", dir)
	for _, node := range cl.Nodes("chunkserver") { // that release examines only the newest chunks
		k.must(errors.Join(os.Truncate(logOf(node, logs["/read"]), 64), os.Truncate(logOf(node, logs["/unnoticed"]), 64)))
	}

	expect(p, 0, "local", "up", "--dir", dir)
	expect(p, 1, "cat", "/read")
	awaitMissing(p, "/read")
	expect(p, 0, "admin", "revert", "/")
	listed := expect(p, 0, "admin", "losses")
	k.must(os.WriteFile(filepath.Join(p.dir, "more"), []byte("more"), 0o644))
	for name := range logs {
		expect(p, 0, "appendToFile", "more", name)
		if got := expect(p, 0, "cat", name); strings.TrimLeft(got, "\x00") != "more" || !strings.Contains(listed, name) {
			t.Errorf("%s has %d bytes, and the losses are:\n%s", name, len(got), listed)
		}
	}
	expect(p, 0, "admin", "fsck", "/")
}
