package s3

import (
	"cmp"
	"encoding/xml"
	"maps"
	"net/url"
	"strconv"
	"strings"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// bodyOf adapts a request's body.
func bodyOf(r *payload.Reader) objects.Body {
	return objects.Body{Reader: r, Size: r.Size(), Sums: func() ([]byte, objects.Checksum) {
		return r.MD5(), objects.NewChecksum(r.Checksum().Algorithm, r.Checksum().Sum)
	}}
}

func (q *Request) putObject(b objects.Bucket) error {
	meta, metaErr := q.metadata()
	conditions, conditionsErr := q.writeConditions()
	body, bodyErr := q.body("")
	if err := cmp.Or(metaErr, conditionsErr, bodyErr); err != nil {
		return err
	}
	o, err := b.Put(q.r.Context(), q.key, bodyOf(body), meta, conditions)
	if err != nil {
		return err
	}
	h := q.w.Header()
	h.Set("ETag", quoted(o.ETag))
	h.Set("X-Amz-Object-Size", strconv.FormatInt(o.Size, 10))
	setObjectChecksum(h, o.Checksum)
	return nil
}

// splitCopySource returns the path in x-amz-copy-source, without a leading slash, and the version,
// which is "null" if the header names none. The error says that the path is badly escaped.
func splitCopySource(header string) (path, version string, err error) {
	// A client that does not escape the key may leave a question mark in it.
	path, version, named := strings.Cut(header, "?versionId=")
	if !named {
		version = "null"
	}
	path, err = url.QueryUnescape(path) // S3 takes a plus sign for a space.
	return strings.TrimPrefix(path, "/"), version, err
}

// parseCopySource reads x-amz-copy-source.
func parseCopySource(header string) (bucket, key string, _ error) {
	path, version, err := splitCopySource(header)
	if version != "null" {
		return "", "", s3err.New(s3err.InvalidArgument, "dfs does not keep versions of objects, so versionId must be null.")
	}
	if err != nil {
		return "", "", s3err.New(s3err.InvalidArgument, "Invalid copy source encoding")
	}
	bucket, key, _ = strings.Cut(path, "/")
	if !objects.IsBucketName(bucket) {
		return "", "", s3err.New(s3err.InvalidArgument, "Invalid copy source bucket name")
	}
	if objects.CheckKey(key) != nil {
		return "", "", s3err.New(s3err.InvalidArgument, "Invalid copy source object key")
	}
	return bucket, key, nil
}

// openSource opens the source of a copy, and checks the conditions on it. isTarget says that it is
// the object which the request names. The caller closes it.
func (q *Request) openSource(to objects.Bucket) (c *objects.Content, isTarget bool, _ error) {
	bucket, key, err := parseCopySource(q.r.Header.Get(copySource))
	if err != nil {
		return nil, false, err
	}
	b, err := q.findBucket(bucket)
	if err == nil {
		c, err = b.OpenSource(q.r.Context(), key, to, q.key)
	}
	if err != nil {
		return nil, false, err
	}
	if err := q.checkSource(&c.Object); err != nil {
		c.Close(q.r.Context())
		return nil, false, err
	}
	return c, bucket == q.bucket && key == q.key, nil
}

func (q *Request) checkSource(o *objects.Object) error {
	current, err := q.readConditions(copySource+"-", o)
	if current && q.etags(copySource+"-If-None-Match") != nil {
		return objects.PreconditionFailed(copySource + "-If-None-Match")
	} else if current {
		return objects.PreconditionFailed(copySource + "-If-Modified-Since")
	}
	return err
}

// copiedMetadata returns the function that gives the metadata of a copy, and whether the request
// replaces any.
func (q *Request) copiedMetadata() (of func(source *objects.Object) objects.Metadata, replaces bool, _ error) {
	directive := func(kind string) (replace bool, _ error) {
		value := strings.ToUpper(q.r.Header.Get("X-Amz-" + kind + "-Directive"))
		if value != "" && value != "COPY" && value != "REPLACE" {
			return false, s3err.New(s3err.InvalidArgument, "Unknown %s directive.", kind)
		}
		return value == "REPLACE", nil
	}
	newHeaders, headersErr := directive("metadata")
	newTags, tagsErr := directive("tagging")
	given, err := q.metadata()
	return func(source *objects.Object) objects.Metadata {
		m := source.Metadata
		m.Access = given.Access
		if newHeaders {
			m.Headers = given.Headers
		} else {
			m.Headers = maps.Clone(m.Headers)
			delete(m.Headers, redirectHeader) // S3 does not copy it.
		}
		if newTags {
			m.Tags = given.Tags
		}
		return m
	}, newHeaders || newTags, cmp.Or(headersErr, tagsErr, err)
}

// copyResult is the answer to the copy of an object or a part.
type copyResult struct {
	XMLName      xml.Name
	ETag         string
	LastModified string
	ChecksumType string       `xml:",omitempty"`
	Checksum     *xmlChecksum `xml:",any"`
}

func (q *Request) copyObject(b objects.Bucket) error {
	ctx := q.r.Context()
	metadataOf, replaces, metaErr := q.copiedMetadata()
	conditions, conditionsErr := q.writeConditions()
	algorithm, algorithmErr := q.requestedAlgorithm()
	if err := cmp.Or(metaErr, conditionsErr, algorithmErr); err != nil {
		return err
	}
	source, isTarget, err := q.openSource(b)
	if err != nil {
		return err
	}
	defer source.Close(ctx)
	var o objects.Object
	rehashes := algorithm != "" && algorithm != source.Checksum.Algorithm
	maySetTime := q.v.User.UID == source.Owner || q.v.User.UID == 0
	switch {
	case isTarget && !rehashes && !replaces && q.r.Header.Get("X-Amz-Storage-Class") == "":
		err = s3err.New(s3err.InvalidRequest, "This copy request is illegal because it is trying to copy an object to itself without changing "+
			"the object's metadata, storage class, website redirect location or encryption attributes.")
	case isTarget && !rehashes && maySetTime:
		o, err = b.Renew(ctx, q.key, conditions, func(now *objects.Object) (objects.Metadata, error) {
			return metadataOf(now), q.checkSource(now)
		})
		if access := q.requestedAccess(); err == nil && access != "" {
			err = b.SetAccess(ctx, q.key, access)
		}
	default:
		if isTarget && conditions.ETags == nil { // The old bytes must not replace those of a concurrent PUT.
			conditions.ETags = []string{source.ETag}
		}
		err = q.keepAlive(func() (err error) {
			body := source.Body(ctx, 0, source.Size, cmp.Or(algorithm, source.Checksum.Algorithm))
			o, err = b.Put(ctx, q.key, body, metadataOf(&source.Object), conditions)
			return err
		})
	}
	if err != nil {
		return err
	}
	return q.writeXML(copyResult{
		XMLName: elementName("CopyObjectResult"), ETag: quoted(o.ETag), LastModified: xmlTime(o.Modified),
		ChecksumType: o.Checksum.Type(), Checksum: checksumElement(o.Checksum),
	})
}
