// Package s3 is the gateway's front end for the S3 protocol (docs/guide/s3.md). It is part of the
// gateway's implementation.
//
// Package gateway calls FrontEnd.Parse, has the request's signature verified, and then calls
// Request.Serve with the principal. Only a preflight and a read in a public bucket need no
// signature. The master decides each access, except that a bucket's owner may list and abort the
// uploads of other users. operations.go has the table of operations; whatever it lacks gets 501.
//
// A request that takes long before its response has one goroutine that keeps the connection alive.
package s3

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/s3/objects"
	"dfs/internal/accounts"
)

// Config configures a FrontEnd.
type Config struct {
	// Root is the clean, absolute path of the directory that holds the buckets.
	Root string
	// Domain, if it is set, makes the host name BUCKET.Domain select a bucket. It is in lower case.
	Domain string
	// CORSOrigins are the origins whose pages may use the endpoint. "*" stands for all.
	CORSOrigins []string
	// PublicBuckets are the buckets that unsigned requests may read.
	PublicBuckets []string
	// Cluster is the gateway's own client, for objects.Store.Unlimited.
	Cluster *client.Client
	// Names resolves the owners of files.
	Names *accounts.Names
	// Logger receives the errors that are not the client's fault.
	Logger hclog.Logger
}

// FrontEnd serves S3 requests. It is safe for concurrent use.
type FrontEnd struct {
	cfg        Config
	operations []operation
	largeXML   chan struct{} // semaphore for large XML bodies
	copied     atomic.Int64
	writerWait time.Duration // for objects.Store.WriterWait; only tests set it
}

// New returns a front end.
func New(cfg Config) *FrontEnd {
	f := &FrontEnd{cfg: cfg, largeXML: make(chan struct{}, maxLargeXML)}
	f.operations = f.allOperations()
	return f
}

// IsBucketName reports whether a directory of this name can be used as a bucket.
func IsBucketName(name string) bool { return objects.IsBucketName(name) }

// CopiedBytes returns how many bytes of multipart uploads have been written a second time, because
// their parts could not stay where they were first written.
func (f *FrontEnd) CopiedBytes() int64 { return f.copied.Load() }
