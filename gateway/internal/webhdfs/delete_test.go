package webhdfs

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"dfs/client"
	"dfs/internal/namespace"
)

// A refused DELETE removed most of a tree that was too large for the leader to check.
func TestRefusedDeleteRemovesNothing(t *testing.T) {
	t.Parallel()
	g, ctx := newRig(t), t.Context()
	root, ann := g.root, g.root.As(client.Caller{UID: 1000, GID: 1000})
	must(t, errors.Join(root.Chmod(ctx, "/", 0o777), ann.MkdirAll(ctx, "/t/z", 0o755)))
	for first := 0; first < namespace.MaxTreeNames; first += client.MaxBatch {
		var b client.Batch
		for i := range client.MaxBatch {
			b.WriteFile(fmt.Sprint("/t/", first+i), nil, 0o644)
		}
		must(t, ann.Commit(ctx, &b))
	}
	const x = "/t/z/x"
	must(t, errors.Join(root.Mkdir(ctx, x, 0o755), root.WriteFile(ctx, x+"/f", nil, 0o644)))
	refused := func(why, exception string) {
		t.Helper()
		for i := range 40 { // more than are removed at once
			must(t, ann.MkdirAll(ctx, fmt.Sprint("/t/day=", i), 0o755))
		}
		before, _, err := root.Sums(ctx, "/t")
		must(t, err)
		g.ask("DELETE /t?op=DELETE&recursive=true", "").want(t, why, 403, exception, "!may have been")
		if after, _, err := root.Sums(ctx, "/t"); err != nil || after.Files+after.Directories != before.Files+before.Directories {
			t.Errorf("%s: %+v is left of %+v: %v", why, after, before, err)
		}
	}
	must(t, errors.Join(root.Mkdir(ctx, "/t/closed but empty", 0o700), ann.Symlink(ctx, "/", "/t/link")))
	for _, mode := range []fs.FileMode{0o755, 0o700, 0o733, 0o777 | fs.ModeSticky} {
		must(t, root.Chmod(ctx, x, mode))
		refused(mode.String(), "AccessControlException")
	}
	must(t, errors.Join(root.Chmod(ctx, x, 0o777), root.SetFlags(ctx, x+"/f", client.Immutable)))
	refused("an immutable file", "AccessControlException")
	must(t, root.SetFlags(ctx, x+"/f", 0))
	g.play(t, x, do("PUT .?op=CREATESNAPSHOT&snapshotname=s&user.name=root", 200))
	refused("a snapshot", "has snapshots")
	// A canceled request of the check may take effect only after the sums were compared.
	g.play(t, x, do("GET /t/closed%20but%20empty?op=GETFILESTATUS", 200))
	g.play(t, x, do("DELETE .?op=DELETESNAPSHOT&snapshotname=s&user.name=root", 200),
		do("PUT /?op=CREATESNAPSHOT&user.name=root", 200), // One above the tree is no obstacle.
		do("PUT .?op=SETACL&aclspec=user::rwx,user:ann:rwx,group::---,other::---&user.name=root", 200),
		do("DELETE /t?op=DELETE&recursive=true", 200, "true"), do("GET /t?op=GETFILESTATUS", 404))
}
