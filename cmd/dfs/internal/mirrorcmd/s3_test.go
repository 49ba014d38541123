package mirrorcmd

import (
	"testing"

	"dfs/gateway/gatewaytest"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// bucket returns /p/bucket as a gateway of the cluster sees it.
func (c *cluster) bucket() gatewaytest.Bucket {
	return must(gatewaytest.BucketIn(c.Client, "/p", "bucket"))
}

func TestUploadsKeepETags(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "", func(primary, standby *cluster) {
		ctx, bucket := primary.ctx, primary.bucket()
		body := func(n int) gatewaytest.Body { return gatewaytest.BodyOf(noise(n)) }
		put := func(key string, n int) gatewaytest.Object {
			return must(bucket.Put(ctx, key, body(n), gatewaytest.Metadata{}, gatewaytest.Conditions{}))
		}
		primary.do(bucket.Create(ctx, gatewaytest.Metadata{}))
		put("replaced", 9000)
		upload := must(bucket.CreateUpload(ctx, "multipart", gatewaytest.Metadata{}, "", ""))
		parts := []gatewaytest.Part{must(upload.PutPart(ctx, 1, body(5*dfs.MiB))), must(upload.PutPart(ctx, 2, body(9)))}
		standby.ok("run /p", "")
		uploaded := []gatewaytest.Object{
			put("dir/small", 9),
			must(bucket.Complete(ctx, gatewaytest.Completion{Key: upload.Key, UploadID: upload.ID, Parts: parts})),
			put("replaced", 9000),
		}
		standby.ok("run /p", "")
		put("replaced", 9000) // the promotion undoes this one
		standby.almostRound()
		standby.ok("promote /p", "")

		listed := must(standby.bucket().List(ctx, gatewaytest.Query{Limit: 9})).Objects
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
