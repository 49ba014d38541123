package web

import (
	"net/http"
	"testing"
)

func TestVersions(t *testing.T) {
	_, root := startCluster(t, 1)
	s := newSite(t, root, "/d")
	s.ann.get("/snapshots/d").is(http.StatusOK, "No snapshot has this path")
	for i, name := range []string{"first", "<i>second"} {
		s.must(root.WriteFile(s.ctx, "/d/f", []byte("ab")[:i+1], 0o644))
		_, err := root.CreateSnapshot(s.ctx, "/d", name)
		s.must(err)
	}
	follow := func(from, link string) answer {
		t.Helper()
		return s.ann.follow(s.ann.get(from), link)
	}
	follow("/files/d", "/snapshots/").is(http.StatusOK, "Snapshots of", "<i>second", "first", "dfs snapshot ls /d").lacks("<i>")
	follow("/files/d/f", "/snapshots/").is(http.StatusOK, "Earlier versions of", "second", "2 B", "first", "1 B")
	follow("/snapshots/d", "first").is(http.StatusOK, "read-only snapshot first", "dfs snapshot restore -f /d/.snapshot/first").lacks("Upload files")
	s.must(root.Remove(s.ctx, "/d/f"))
	follow("/files/d/f", "/snapshots/").is(http.StatusOK, "no longer exists", "dfs undelete /d/f")
	if got := follow("/snapshots/d/f", "/download/d/.snapshot/first").Body.String(); got != "a" {
		t.Errorf("the first version is %q", got)
	}
	s.ann.get("/files/d/.snapshot/first/missing").is(http.StatusNotFound).lacks("/snapshots/")

	// A real directory called .snapshot, as in a copy from a NAS, is part of the live path.
	const copied = "/d/nas/.snapshot/daily"
	s.must(root.MkdirAll(s.ctx, copied, 0o755))
	s.must(root.WriteFile(s.ctx, copied+"/f", nil, 0o644))
	_, err := root.CreateSnapshot(s.ctx, copied, "third")
	s.must(err)
	s.must(root.Remove(s.ctx, copied+"/f"))
	s.ann.get("/files"+copied+"/.snapshot/third/f").is(http.StatusOK, "read-only snapshot third")
	follow("/files"+copied+"/f", "/snapshots/").is(http.StatusOK, "dfs undelete "+copied+"/f")

	s.must(root.Chmod(s.ctx, "/d", 0o700))
	s.bob.get("/snapshots/d/f").is(http.StatusForbidden).lacks("first")
}
