package gateway

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/frontend"
	"dfs/gateway/s3/objects"
)

// A WebHDFS upload failed if S3 deleted the last object in its directory meanwhile.
func TestPruningSparesWebHDFSUploads(t *testing.T) {
	r, ctx := newRig(t, false), t.Context()
	r.http.Transport.(*http.Transport).ExpectContinueTimeout = time.Hour
	who := client.Caller{UID: ann, GID: ann}
	c := r.admin.As(who)
	r.must(errors.Join(c.MkdirAll(ctx, "/s3/plain/d", 0o755), c.Mkdir(ctx, "/data", 0o755), c.Symlink(ctx, "/data", "/s3/linked")))
	store := objects.Store{Principal: &frontend.Principal{FS: c, User: who, Path: "/"}, Unlimited: c, Root: "/s3"}
	for name, dir := range map[string]string{"plain": "/s3/plain/d", "linked": "/data/d"} {
		b, err := store.Bucket(name)
		r.must(err)
		_, err = b.Put(ctx, "d/old", objects.NewBody(strings.NewReader(""), 0, ""), objects.Metadata{}, objects.Conditions{})
		r.must(err)
		from, to := io.Pipe()
		go func() {
			_, _ = io.WriteString(to, "new") // It returns once the gateway has asked for the body.
			to.CloseWithError(b.Delete(ctx, "d/old", objects.Conditions{}))
		}()
		method, address := write(dir + "/new")
		r.want(http.StatusCreated, method, address, query("user.name=ann"), header("Expect", "100-continue"), body(from))
		r.must(b.Delete(ctx, "d/new", objects.Conditions{}))
		if _, err := c.Stat(ctx, dir); !errors.Is(err, client.ErrNotExist) {
			t.Errorf("%s was not pruned after the upload: %v", dir, err)
		}
	}
}
