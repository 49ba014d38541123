package s3

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// etags returns the entity tags in a header without their quotes, or nil if there is no such
// header. An empty header gives one tag that matches nothing.
func (q *Request) etags(name string) (tags []string) {
	for _, line := range q.r.Header.Values(name) {
		for tag := range strings.SplitSeq(line, ",") {
			tags = append(tags, unquoted(strings.TrimPrefix(strings.TrimSpace(tag), "W/")))
		}
	}
	return tags
}

// parseTime reads a date of HTTP, or one of XML documents.
func parseTime(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}
	return http.ParseTime(text)
}

// readConditions evaluates the four preconditions whose names begin with prefix, in the order of
// RFC 9110 §13.2.2. current says that the client already has the object.
func (q *Request) readConditions(prefix string, o *objects.Object) (current bool, _ error) {
	matches := func(tags []string) bool { return slices.Contains(tags, o.ETag) || slices.Contains(tags, "*") }
	modifiedAfter := func(t time.Time) bool { return o.BeingWritten || o.Modified.Unix() > t.Unix() }
	match, noneMatch := q.etags(prefix+"If-Match"), q.etags(prefix+"If-None-Match")
	unmodifiedSince, noLimit := parseTime(q.r.Header.Get(prefix + "If-Unmodified-Since"))
	if match != nil && !matches(match) {
		return false, objects.PreconditionFailed(prefix + "If-Match")
	} else if match == nil && noLimit == nil && modifiedAfter(unmodifiedSince) {
		return false, objects.PreconditionFailed(prefix + "If-Unmodified-Since")
	}
	if noneMatch != nil {
		return matches(noneMatch), nil
	}
	modifiedSince, noDate := parseTime(q.r.Header.Get(prefix + "If-Modified-Since"))
	return noDate == nil && !modifiedAfter(modifiedSince), nil
}

// writeConditions returns the conditions of a request that changes an object. It refuses those
// that it would otherwise have to ignore.
func (q *Request) writeConditions() (c objects.Conditions, err error) {
	h, noneMatch := q.r.Header, q.etags("If-None-Match")
	if c, err = sizeAndTime(h.Get("X-Amz-If-Match-Size"), h.Get("X-Amz-If-Match-Last-Modified-Time")); err != nil {
		return c, err
	}
	c.ETags, c.Absent = q.etags("If-Match"), noneMatch != nil
	if c.Absent && (c.ETags != nil || !slices.Equal(noneMatch, []string{"*"})) || h.Get("If-Unmodified-Since")+h.Get("If-Modified-Since") != "" {
		return c, s3err.New(s3err.NotImplemented, "A write can have either If-Match or If-None-Match: *, and no condition on a date.")
	}
	return c, nil
}

// sizeAndTime returns the conditions on an object's size and modification time. Both may be empty.
func sizeAndTime(size, modified string) (c objects.Conditions, _ error) {
	if size != "" {
		n, err := strconv.ParseInt(size, 10, 64)
		if err != nil {
			return c, s3err.New(s3err.InvalidArgument, "The size in the condition, %.40q, is not an integer.", size)
		}
		c.Size = &n
	}
	if modified != "" {
		t, err := parseTime(modified)
		if err != nil {
			return c, s3err.New(s3err.InvalidArgument, "The time in the condition, %.40q, is not a date.", modified)
		}
		c.Modified = &t
	}
	return c, nil
}
