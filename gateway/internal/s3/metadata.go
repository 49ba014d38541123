package s3

import (
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// S3's limits on what is stored with an object.
const (
	maxUserMetadataBytes = 2 << 10
	maxHeaderBytes       = 8 << 10
	maxTags              = 10
	maxBucketTags        = 50
	maxTagKeyRunes       = 128
	maxTagValueRunes     = 256
)

const (
	userMetadataPrefix = "x-amz-meta-"
	// contentHeaders are stored with an object, and returned with it.
	contentHeaders = "cache-control content-disposition content-encoding content-language content-type expires " + redirectHeader
	// redirectHeader is only stored. S3 acts on it only at its endpoints for websites.
	redirectHeader = "x-amz-website-redirect-location"
	storageClass   = "STANDARD"
)

func isContentHeader(name string) bool { return slices.Contains(strings.Fields(contentHeaders), name) }

// metadata returns what a request wants to be stored with its object.
func (q *Request) metadata() (m objects.Metadata, err error) {
	m.Headers, m.Access = map[string]string{}, q.requestedAccess()
	user, all := 0, 0
	for name, values := range q.r.Header {
		name, value := strings.ToLower(name), strings.Join(values, ",")
		if name == "content-encoding" {
			value = q.contentEncoding()
		}
		if key, isUser := strings.CutPrefix(name, userMetadataPrefix); isUser {
			user += len(key) + len(value)
		} else if !isContentHeader(name) || value == "" {
			continue
		}
		m.Headers[name], all = value, all+len(name)+len(value)
	}
	if user > maxUserMetadataBytes || all > maxHeaderBytes {
		return m, s3err.New(s3err.MetadataTooLarge, "Your metadata headers exceed the maximum allowed metadata size")
	}
	if to := m.Headers[redirectHeader]; to != "" && to[0] != '/' && !strings.HasPrefix(to, "http://") && !strings.HasPrefix(to, "https://") {
		return m, s3err.New(s3err.InvalidRedirectLocation, "%s must begin with /, http:// or https://.", redirectHeader)
	}
	m.Tags, err = parseTags(q.r.Header.Get("X-Amz-Tagging"))
	return m, err
}

// setMetadata sets the headers that return an object's metadata. A user can store any names in a
// file's attribute, so it passes on only those that a PUT would store.
func setMetadata(h http.Header, m objects.Metadata) {
	for name, value := range m.Headers {
		if isContentHeader(name) {
			h.Set(name, value)
		} else if strings.HasPrefix(name, userMetadataPrefix) {
			h[name] = []string{value} // Some clients take the letter case of a key from the header.
		}
	}
	if len(m.Tags) > 0 {
		h.Set("X-Amz-Tagging-Count", strconv.Itoa(len(m.Tags)))
	}
}

// parseTags reads the value of x-amz-tagging.
func parseTags(header string) (tags []objects.Tag, _ error) {
	values, err := url.ParseQuery(strings.ReplaceAll(header, ";", "%3B"))
	for _, key := range slices.Sorted(maps.Keys(values)) {
		tags = append(tags, objects.Tag{Key: key, Value: values.Get(key)})
	}
	if err != nil || slices.ContainsFunc(tags, func(t objects.Tag) bool { return t.Key == "" || len(values[t.Key]) > 1 }) {
		return nil, s3err.New(s3err.InvalidArgument,
			"The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name duplicates.")
	}
	return tags, checkTags(tags, maxTags)
}

func checkTags(tags []objects.Tag, limit int) error {
	if len(tags) > limit {
		return s3err.New(s3err.BadRequest, "There can be at most %d tags.", limit)
	}
	valid := func(text string, most int) bool {
		return utf8.RuneCountInString(text) <= most && !strings.ContainsFunc(text, func(r rune) bool {
			return !unicode.In(r, unicode.L, unicode.M, unicode.N, unicode.Z) && !strings.ContainsRune("+-=._:/@", r)
		})
	}
	for i, t := range tags {
		switch {
		case t.Key == "" || !valid(t.Key, maxTagKeyRunes):
			return s3err.New(s3err.InvalidTag, "The TagKey you have provided is invalid")
		case !valid(t.Value, maxTagValueRunes):
			return s3err.New(s3err.InvalidTag, "The TagValue you have provided is invalid")
		case slices.ContainsFunc(tags[:i], func(earlier objects.Tag) bool { return earlier.Key == t.Key }):
			return s3err.New(s3err.InvalidTag, "Cannot provide multiple Tags with the same key")
		}
	}
	return nil
}

type tagSet struct{ Tag []objects.Tag }

type tagging struct {
	XMLName xml.Name `xml:"Tagging"`
	TagSet  tagSet
}

func (q *Request) readTags(limit int) ([]objects.Tag, error) {
	var request tagging
	if err := q.readXML(&request); err != nil {
		return nil, err
	}
	return request.TagSet.Tag, checkTags(request.TagSet.Tag, limit)
}

func (q *Request) writeTags(tags []objects.Tag) error {
	return q.writeXML(struct {
		XMLName xml.Name
		TagSet  tagSet
	}{elementName("Tagging"), tagSet{tags}})
}

func (q *Request) getObjectTagging(b objects.Bucket) error {
	c, err := b.Open(q.r.Context(), q.key)
	if err != nil {
		return err
	}
	defer c.Close(q.r.Context())
	return q.writeTags(c.Tags)
}

func (q *Request) putObjectTagging(b objects.Bucket) error {
	tags, err := q.readTags(maxTags)
	if err != nil {
		return err
	}
	return q.setTags(b, tags)
}

func (q *Request) deleteObjectTagging(b objects.Bucket) error { return q.noContent(q.setTags(b, nil)) }

func (q *Request) setTags(b objects.Bucket, tags []objects.Tag) error {
	conditions, err := q.writeConditions()
	if err == nil {
		_, err = b.Update(q.r.Context(), q.key, conditions, func(o *objects.Object) (objects.Metadata, error) {
			return objects.Metadata{Headers: o.Headers, Tags: tags}, nil
		})
	}
	return err
}

func quoted(etag string) string { return `"` + etag + `"` }

func unquoted(etag string) string { return strings.Trim(etag, "\" \t\r\n") }

// xmlTime has whole seconds, because clients compare it with the header Last-Modified.
func xmlTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05") + ".000Z" }

// setChecksum sets the header of a checksum, if there is one.
func setChecksum(h http.Header, c objects.Checksum) {
	if c.Value != "" {
		h.Set(c.Algorithm.Header(), c.Value)
	}
}

// setObjectChecksum is setChecksum, and also names the checksum's type.
func setObjectChecksum(h http.Header, c objects.Checksum) {
	if setChecksum(h, c); c.Value != "" {
		h.Set("X-Amz-Checksum-Type", c.Type())
	}
}

// xmlChecksum is an element such as ChecksumCRC32. Its field needs the option ",any".
type xmlChecksum struct {
	XMLName xml.Name
	Value   string `xml:",chardata"`
}

// checksumElement returns nil if there is no checksum.
func checksumElement(c objects.Checksum) *xmlChecksum {
	if c.Value == "" {
		return nil
	}
	return &xmlChecksum{elementName("Checksum" + string(c.Algorithm)), c.Value}
}

// requestedAlgorithm returns the algorithm in x-amz-checksum-algorithm, if any.
func (q *Request) requestedAlgorithm() (payload.Algorithm, error) {
	return payload.ParseAlgorithm(q.r.Header.Get("X-Amz-Checksum-Algorithm"))
}
