package webhdfs

import (
	"fmt"
	"maps"
	"testing"

	"dfs/client"
)

// listedTypes returns the type and length of each entry, which both listings must agree on.
func listedTypes(t *testing.T, g *rig, dir string) map[string]string {
	t.Helper()
	describe := func(s listing) map[string]string {
		types := map[string]string{}
		for _, e := range s.FileStatuses.FileStatus {
			types[e.PathSuffix] = fmt.Sprint(e.Type, " ", e.Length)
		}
		return types
	}
	whole := describe(decode[listing](t, g.ask("GET "+dir+"?op=LISTSTATUS", "")))
	batch := decode[struct {
		DirectoryListing struct{ PartialListing listing }
	}](t, g.ask("GET "+dir+"?op=LISTSTATUS_BATCH", ""))
	if got := describe(batch.DirectoryListing.PartialListing); !maps.Equal(got, whole) {
		t.Errorf("%s: LISTSTATUS_BATCH has %v, and LISTSTATUS %v", dir, got, whole)
	}
	return whole
}

// Data tools skipped linked files and partitions, because listings described the links themselves.
func TestListingsFollowLinks(t *testing.T) {
	t.Parallel()
	g, ctx := newRig(t), t.Context()
	must(t, g.root.Chmod(ctx, "/", 0o777))
	g.play(t, "/d", send("PUT ./src?op=CREATE", "12345", 201), send("PUT ./old/part?op=CREATE", "123", 201), do("PUT ./t?op=MKDIRS", 200))
	var b client.Batch
	b.Mkdir("/private", 0o700)
	b.WriteFile("/private/f", []byte("secret"), 0o644)
	b.Symlink("../t", "/d/old/back")
	want := map[string]string{}
	link := func(name, target, listed string) {
		b.Symlink(target, "/d/t/"+name)
		want[name] = listed
	}
	link("file", "../src", "FILE 5")
	link("chain", "file", "FILE 5")
	link("day=1", "../old", "DIRECTORY 0")
	for name, target := range map[string]string{
		"dangling": "none", "below-a-file": "file/x", "loop": "loop", "forbidden": "/private/f", "self": ".", "parent": "..", "root": "/",
	} {
		link(name, target, "SYMLINK 0")
	}
	for i := range 150 { // more than are resolved at a time
		link(fmt.Sprint("many", i), "../old/part", "FILE 3")
	}
	must(t, g.root.Commit(ctx, &b))

	if got := listedTypes(t, g, "/d/t"); !maps.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
	// The two directories link to each other. A walk ends at the link that would close the cycle.
	for dir, want := range map[string]string{"/d/old": "DIRECTORY 0", "/d/t/day=1": "SYMLINK 0"} {
		if got := listedTypes(t, g, dir)["back"]; got != want {
			t.Errorf("%s/back is listed as %s, want %s", dir, got, want)
		}
	}
	g.play(t, "/d",
		do("GET ./t/day=1?op=GETFILELINKSTATUS", 200, `"type":"SYMLINK"`),
		do("DELETE ./t/day=1/?op=DELETE&recursive=true", 200, yes),
		do("PUT ./t/again?op=CREATESYMLINK&destination=../old", 200),
		do("DELETE ./t?op=DELETE&recursive=true", 200, yes),
		do("GET ./old/part?op=OPEN", 200, "=123"), do("GET ./src?op=OPEN", 200, "=12345"),
	)
}
