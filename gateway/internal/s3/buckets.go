package s3

import (
	"encoding/xml"
	"net/http"
	"strconv"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// region is the region that responses name. Requests may be signed for any region.
const region = "us-east-1"

// store returns the buckets as the request's user sees them.
func (q *Request) store() *objects.Store {
	return &objects.Store{
		Principal: q.v, Unlimited: q.front.cfg.Cluster.As(q.v.User), Anonymous: q.anonymous,
		Root: q.front.cfg.Root, Receive: q.receive, Copied: func(n int64) { q.front.copied.Add(n) }, WriterWait: q.front.writerWait,
	}
}

// findBucket returns a bucket as the request's user sees it.
func (q *Request) findBucket(name string) (objects.Bucket, error) {
	b, err := q.store().Bucket(name)
	if err != nil {
		return b, err
	}
	return b.Resolve(q.r.Context())
}

// inBucket adapts a handler that needs the request's bucket.
func inBucket(serve func(*Request, objects.Bucket) error) func(*Request) error {
	return func(q *Request) error {
		b, err := q.findBucket(q.bucket)
		if err != nil {
			return err
		}
		return serve(q, b)
	}
}

// noContent answers with status 204, unless there is an error.
func (q *Request) noContent(err error) error {
	if err == nil {
		q.w.WriteHeader(http.StatusNoContent)
	}
	return err
}

type owner struct{ ID, DisplayName string }

func (q *Request) ownerOf(uid uint32) *owner {
	return &owner{ID: strconv.FormatUint(uint64(uid), 10), DisplayName: q.front.cfg.Names.User(uid)}
}

func (q *Request) listBuckets() error {
	const most = 10_000
	limit, err := q.limit("max-buckets", most+1)
	if err != nil || limit == 0 || limit > most && q.query.Get("max-buckets") != "" {
		return s3err.New(s3err.InvalidArgument, "Argument max-buckets must be an integer between 1 and %d.", most)
	}
	list, more, err := q.store().Buckets(q.r.Context(), q.query.Get("prefix"), q.query.Get("continuation-token"), min(limit, most))
	if err != nil {
		return err
	}
	type bucket struct{ Name, CreationDate, BucketRegion string }
	result := struct {
		XMLName           xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListAllMyBucketsResult"`
		Owner             *owner
		Buckets           struct{ Bucket []bucket }
		ContinuationToken string `xml:",omitempty"`
		Prefix            string `xml:",omitempty"`
	}{Owner: q.ownerOf(q.v.User.UID), Prefix: q.query.Get("prefix")}
	for _, b := range list {
		result.Buckets.Bucket = append(result.Buckets.Bucket, bucket{b.Name, xmlTime(b.Created), region})
	}
	if more {
		result.ContinuationToken = list[len(list)-1].Name
	}
	return q.writeXML(result)
}

func (q *Request) createBucket(b objects.Bucket) error {
	var configuration struct{ Tags tagSet } // Any location is accepted.
	err := q.readSmallBody(func(text []byte) error {
		if len(text) == 0 {
			return nil
		}
		return decodeXML(text, &configuration)
	})
	if err != nil {
		return err
	}
	if err := checkTags(configuration.Tags.Tag, maxBucketTags); err != nil {
		return err
	}
	if err = b.Create(q.r.Context(), objects.Metadata{Tags: configuration.Tags.Tag, Access: q.requestedAccess()}); err == nil {
		q.w.Header().Set("Location", "/"+q.bucket)
	}
	return err
}

func (q *Request) headBucket(b objects.Bucket) error {
	q.w.Header().Set("X-Amz-Bucket-Region", region)
	return b.CheckAccess(q.r.Context())
}

func (q *Request) deleteBucket(b objects.Bucket) error { return q.noContent(b.Remove(q.r.Context())) }

// getBucketLocation returns the empty constraint, which stands for us-east-1.
func (q *Request) getBucketLocation(b objects.Bucket) error {
	if err := b.Check(q.r.Context()); err != nil {
		return err
	}
	return q.writeXML(struct{ XMLName xml.Name }{elementName("LocationConstraint")})
}

func (q *Request) getBucketTagging(b objects.Bucket) error {
	tags, err := b.Tags(q.r.Context())
	if err != nil {
		return err
	} else if len(tags) == 0 {
		return s3err.New(s3err.NoSuchTagSet, "The bucket has no tags.")
	}
	return q.writeTags(tags)
}

func (q *Request) putBucketTagging(b objects.Bucket) error {
	tags, err := q.readTags(maxBucketTags)
	if err != nil {
		return err
	}
	return q.noContent(b.SetTags(q.r.Context(), tags))
}

func (q *Request) deleteBucketTagging(b objects.Bucket) error {
	return q.noContent(b.SetTags(q.r.Context(), nil))
}
