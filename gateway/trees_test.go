package gateway

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"testing"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/namespace"
)

// These steps name directories by inode, or act without the key, so a limited login matters to
// them.
func TestTreesWithAConfinedKey(t *testing.T) {
	r, ctx := newRig(t, true), t.Context()
	root, top := r.admin, "/webhdfs/v1/s3/b/t"
	r.must(errors.Join(root.MkdirAll(ctx, "/s3/b", 0o755), root.Chown(ctx, "/s3/b", ann, bob), root.Chmod(ctx, "/s3/b", 0o755|fs.ModeSetgid)))
	key := password(r.key(r.on("ws", auth.Users{}, ann), client.KeyOptions{Path: "/s3/b"}))
	r.want(http.StatusCreated, "PUT", top+"/a/f?op=CREATE&data=true", key)
	r.want(http.StatusOK, "PUT", top+"/a?op=SETPERMISSION&permission=750", key)

	for first := 0; first < namespace.MaxTreeNames; first += client.MaxBatch {
		var b client.Batch
		for i := range client.MaxBatch {
			b.WriteFile(fmt.Sprint("/s3/b/t/", first+i), nil, 0o644)
		}
		r.must(root.Commit(ctx, &b))
	}
	r.must(root.MkdirAll(ctx, "/s3/b/t/z/x", 0o700))
	r.want(http.StatusForbidden, "DELETE", top+"?op=DELETE&recursive=true", key)
	if a, err := root.Stat(ctx, "/s3/b/t/a"); err != nil || a.Mode() != fs.ModeDir|fs.ModeSetgid|0o750 || a.Attr.Xattrs != 0 {
		t.Errorf("the directory is gone, is not setgid, or is still held: %v, %v", a, err)
	}
	r.must(root.Remove(ctx, "/s3/b/t/z/x"))
	r.want(http.StatusOK, "DELETE", top+"?op=DELETE&recursive=true", key)
}
