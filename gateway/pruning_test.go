package gateway

import (
	"errors"
	"io"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/objects"
)

// An upload failed if S3 deleted the last object in its directory meanwhile.
func TestPruningSparesOtherUploads(t *testing.T) {
	r, ctx := newRig(t, false), t.Context()
	r.http.Transport.(*http.Transport).ExpectContinueTimeout = time.Hour
	who := client.Caller{UID: ann, GID: ann}
	c := r.admin.As(who)
	r.must(errors.Join(
		c.MkdirAll(ctx, "/buckets/plain", 0o755), c.Mkdir(ctx, "/data", 0o755), c.Symlink(ctx, "buckets", "/s3"),
		c.Symlink(ctx, "/data", "/s3/linked"), c.Symlink(ctx, "/s3/plain", "/outside"),
	))
	store := objects.Store{Principal: &frontend.Principal{FS: c, User: who, Path: "/"}, Unlimited: c, Root: "/s3"}
	asAnn, waits := query("user.name=ann"), header("Expect", "100-continue")
	for dir, name := range map[string]string{"/s3/plain/a": "plain", "/outside/b": "plain", "/buckets/plain/c": "plain", "/data/d": "linked"} {
		b, err := store.Bucket(name)
		r.must(err)
		for _, web := range []bool{false, true} {
			if name == "plain" {
				r.must(c.Mkdir(ctx, dir, 0o755))
			}
			_, err = b.Put(ctx, path.Base(dir)+"/old", objects.NewBody(strings.NewReader(""), 0, ""), objects.Metadata{}, objects.Conditions{})
			r.must(err)
			from, to := io.Pipe()
			go func() {
				// The first write returns once the gateway has asked for the body.
				_, _ = io.WriteString(to, "--cut\r\nContent-Disposition: form-data; name=\"f\"; filename=\"new\"\r\n\r\n")
				err := b.Delete(ctx, path.Base(dir)+"/old", objects.Conditions{})
				if a := r.ask("GET", "/webhdfs/v1"+dir+"?op=LISTXATTRS", asAnn); strings.Contains(a.text, "hold") {
					t.Errorf("distcp would copy the hold: %s", a.text)
				}
				_, _ = io.WriteString(to, "new\r\n--cut--\r\n")
				to.CloseWithError(err)
			}()
			if method, address := write(dir + "/new"); web {
				r.want(http.StatusSeeOther, "POST", "/upload"+dir, header("Content-Type", "multipart/form-data; boundary=cut"), waits, body(from))
			} else {
				r.want(http.StatusCreated, method, address, asAnn, waits, body(from))
			}
			r.must(b.Delete(ctx, path.Base(dir)+"/new", objects.Conditions{}))
			if _, err := c.Stat(ctx, dir); !errors.Is(err, client.ErrNotExist) {
				t.Errorf("%s was not pruned after the upload: %v", dir, err)
			}
		}
	}
}
