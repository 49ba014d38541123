// Package gatewaytest gives the tests of other packages S3's operations on files, without HTTP. It
// is implementation and may change.
package gatewaytest

import (
	"bytes"
	"io"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/objects"
)

// The types that a bucket's methods take and return.
type (
	// Bucket is objects.Bucket.
	Bucket = objects.Bucket
	// Body is objects.Body.
	Body = objects.Body
	// Completion is objects.Completion.
	Completion = objects.Completion
	// Conditions is objects.Conditions.
	Conditions = objects.Conditions
	// Metadata is objects.Metadata.
	Metadata = objects.Metadata
	// Object is objects.Object.
	Object = objects.Object
	// Part is objects.Part.
	Part = objects.Part
	// Query is objects.Query.
	Query = objects.Query
)

// BucketIn returns a bucket in the directory root, as a gateway with the client's user sees it.
func BucketIn(c *client.Client, root, name string) (Bucket, error) {
	store := &objects.Store{
		Principal: &frontend.Principal{FS: c, Path: "/"}, Unlimited: c, Root: root,
		Receive: func(f *client.File, r io.Reader, _ int64) (int64, error) { return f.ReadFrom(r) },
	}
	return store.Bucket(name)
}

// BodyOf returns the body of a request that sends data.
func BodyOf(data []byte) Body { return objects.NewBody(bytes.NewReader(data), int64(len(data)), "") }
