package mirrorcmd

import (
	"bytes"
	"io"
	"testing"

	"dfs/client"
	"dfs/gateway/frontend"
	"dfs/gateway/s3/objects"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// bucket returns /p/bucket as a gateway of the cluster sees it.
func (c *cluster) bucket() objects.Bucket {
	store := &objects.Store{
		Principal: &frontend.Principal{FS: c.Client, Path: "/"}, Unlimited: c.Client, Root: "/p",
		Receive: func(f *client.File, r io.Reader, _ int64) (int64, error) { return f.ReadFrom(r) },
	}
	return must(store.Bucket("bucket"))
}

func TestUploadsKeepETags(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		ctx, bucket := primary.ctx, primary.bucket()
		body := func(n int) objects.Body { return objects.NewBody(bytes.NewReader(noise(n)), int64(n), "") }
		put := func(key string, n int) objects.Object {
			return must(bucket.Put(ctx, key, body(n), objects.Metadata{}, objects.Conditions{}))
		}
		primary.do(bucket.Create(ctx, objects.Metadata{}))
		put("replaced", 9000)
		upload := must(bucket.CreateUpload(ctx, "multipart", objects.Metadata{}, "", ""))
		parts := []objects.Part{must(upload.PutPart(ctx, 1, body(5*dfs.MiB))), must(upload.PutPart(ctx, 2, body(9)))}
		standby.ok("run /p", "")
		uploaded := []objects.Object{
			put("dir/small", 9),
			must(bucket.Complete(ctx, objects.Completion{Key: upload.Key, UploadID: upload.ID, Parts: parts})),
			put("replaced", 9000),
		}
		standby.ok("run /p", "")
		put("replaced", 9000) // the promotion undoes this one
		standby.almostRound()
		standby.ok("promote /p", "")

		listed := must(standby.bucket().List(ctx, objects.Query{Limit: 9})).Objects
		if len(listed) != len(uploaded) {
			standby.t.Fatalf("the bucket has %v", listed)
		}
		for i, want := range uploaded {
			opened := must(standby.bucket().Open(ctx, want.Key))
			if opened.Close(ctx); opened.ETag != want.ETag || listed[i].ETag != want.ETag {
				t.Errorf("%s has the ETag %s, and %s in a listing, want %s", want.Key, opened.ETag, listed[i].ETag, want.ETag)
			}
		}
	})
}
