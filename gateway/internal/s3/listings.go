package s3

import (
	"cmp"
	"encoding/xml"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// maxPage is the most entries that a listing returns.
const maxPage = 1000

// limit returns a numeric parameter, but no more than most, which is also its default.
func (q *Request) limit(name string, most int) (int, error) {
	text := q.query.Get(name)
	if text == "" {
		return most, nil
	}
	n, err := strconv.ParseInt(text, 10, 32)
	switch {
	case err != nil:
		return 0, s3err.New(s3err.InvalidArgument, "Provided %s not an integer or within integer range", name)
	case n < 0:
		return 0, s3err.New(s3err.InvalidArgument, "Argument %s must be an integer between 0 and 2147483647", name)
	}
	return min(int(n), most), nil
}

// escapeKey percent-encodes a key, except for its slashes.
func escapeKey(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(url.QueryEscape(key), "+", "%20"), "%2F", "/")
}

// fitsXML reports whether XML 1.0 can represent a text.
func fitsXML(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool {
		return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == 0xfffe || r == 0xffff
	})
}

// listing is what the listings of objects, versions and uploads have in common.
type listing struct {
	Prefix         string
	Delimiter      string `xml:",omitempty"`
	EncodingType   string `xml:",omitempty"`
	IsTruncated    bool
	CommonPrefixes []struct{ Prefix string }

	query  objects.Query
	marker string // the start of the page as the request has named it, encoded
	err    error  // of the first key that cannot be returned
}

// newListing reads the common parameters. limit and after name those of the page's size and start.
func (q *Request) newListing(limit, after string) (l listing, err error) {
	l.query = objects.Query{Prefix: q.query.Get("prefix"), Delimiter: q.query.Get("delimiter"), After: q.query.Get(after)}
	if l.EncodingType = strings.ToLower(q.query.Get("encoding-type")); l.EncodingType != "" && l.EncodingType != "url" {
		return l, s3err.New(s3err.InvalidArgument, "The only encoding-type is url.")
	}
	l.Prefix, l.Delimiter, l.marker = l.encode(l.query.Prefix), l.encode(l.query.Delimiter), l.encode(l.query.After)
	l.query.Limit, err = q.limit(limit, maxPage)
	return l, err
}

// encode returns a key as the response carries it.
func (l *listing) encode(key string) string {
	if l.EncodingType != "" {
		return escapeKey(key)
	}
	if l.err == nil && !fitsXML(key) {
		l.err = s3err.New(s3err.InvalidArgument, "XML cannot represent the key %.200q. Repeat the request with encoding-type=url.", key)
	}
	return key
}

func (l *listing) addPrefixes(prefixes []string) {
	for _, p := range prefixes {
		l.CommonPrefixes = append(l.CommonPrefixes, struct{ Prefix string }{l.encode(p)})
	}
}

// listedObject is an entry of a listing of objects or versions.
type listedObject struct {
	Key               string
	VersionID         string `xml:"VersionId,omitempty"`
	IsLatest          bool   `xml:",omitempty"`
	LastModified      string
	ETag              string
	ChecksumAlgorithm string `xml:",omitempty"`
	ChecksumType      string `xml:",omitempty"`
	Size              int64
	Owner             *owner
	StorageClass      string
}

// list reads a page of objects, and adds its common prefixes to l. next is not encoded.
func (q *Request) list(b objects.Bucket, l *listing, withOwners bool) (entries []listedObject, next string, _ error) {
	page, err := b.List(q.r.Context(), l.query)
	if err != nil {
		return nil, "", err
	}
	withOwners = withOwners && !q.anonymous
	owners := map[uint32]*owner{}
	for _, o := range page.Objects {
		if withOwners && owners[o.Owner] == nil {
			owners[o.Owner] = q.ownerOf(o.Owner)
		}
		entries = append(entries, listedObject{
			Key: l.encode(o.Key), LastModified: xmlTime(o.Modified), ETag: quoted(o.ETag), Size: o.Size, Owner: owners[o.Owner],
			ChecksumAlgorithm: string(o.Checksum.Algorithm), ChecksumType: o.Checksum.Type(), StorageClass: storageClass,
		})
	}
	l.addPrefixes(page.Prefixes)
	l.IsTruncated = page.Next != ""
	return entries, page.Next, l.err
}

// listFromMarker reads the page of objects, with their owners, that follows the key in the
// parameter marker. next is encoded.
func (q *Request) listFromMarker(b objects.Bucket, marker string) (l listing, entries []listedObject, next string, err error) {
	if l, err = q.newListing("max-keys", marker); err == nil {
		entries, next, err = q.list(b, &l, true)
	}
	return l, entries, l.encode(next), err
}

func (q *Request) listObjects(b objects.Bucket) error {
	l, entries, next, err := q.listFromMarker(b, "marker")
	if err != nil {
		return err
	}
	return q.writeXML(struct {
		XMLName    xml.Name
		Name       string
		Marker     string
		NextMarker string `xml:",omitempty"`
		MaxKeys    int
		listing
		Contents []listedObject
	}{elementName("ListBucketResult"), q.bucket, l.marker, next, l.query.Limit, l, entries})
}

// listObjectsV2 uses the escaped last key as the continuation token, so any gateway can continue.
func (q *Request) listObjectsV2(b objects.Bucket) error {
	l, err := q.newListing("max-keys", "start-after")
	if err != nil {
		return err
	}
	token := q.query.Get("continuation-token")
	last, err := url.PathUnescape(token)
	switch {
	case q.query.Get("list-type") != "2":
		return s3err.New(s3err.InvalidArgument, "The parameter list-type must be 2.")
	case err != nil:
		return s3err.New(s3err.InvalidArgument, "The continuation token provided is incorrect")
	}
	l.query.After = max(l.query.After, last)
	entries, next, err := q.list(b, &l, strings.EqualFold(q.query.Get("fetch-owner"), "true"))
	if err != nil {
		return err
	}
	return q.writeXML(struct {
		XMLName               xml.Name
		Name                  string
		StartAfter            string `xml:",omitempty"`
		ContinuationToken     string `xml:",omitempty"`
		NextContinuationToken string `xml:",omitempty"`
		KeyCount, MaxKeys     int
		listing
		Contents []listedObject
	}{elementName("ListBucketResult"), q.bucket, l.marker, token, escapeKey(next), len(entries) + len(l.CommonPrefixes), l.query.Limit, l, entries})
}

// listObjectVersions returns each object as its only version.
func (q *Request) listObjectVersions(b objects.Bucket) error {
	l, entries, next, err := q.listFromMarker(b, "key-marker")
	if err != nil {
		return err
	}
	for i := range entries {
		entries[i].VersionID, entries[i].IsLatest = "null", true
	}
	nextVersion := ""
	if next != "" {
		nextVersion = "null"
	}
	return q.writeXML(struct {
		XMLName             xml.Name
		Name, KeyMarker     string
		VersionIDMarker     string `xml:"VersionIdMarker"`
		NextKeyMarker       string `xml:",omitempty"`
		NextVersionIDMarker string `xml:"NextVersionIdMarker,omitempty"`
		MaxKeys             int
		listing
		Version []listedObject
	}{elementName("ListVersionsResult"), q.bucket, l.marker, q.query.Get("version-id-marker"), next, nextVersion, l.query.Limit, l, entries})
}

func (q *Request) listMultipartUploads(b objects.Bucket) error {
	l, err := q.newListing("max-uploads", "key-marker")
	if err != nil {
		return err
	}
	idMarker := q.query.Get("upload-id-marker")
	page, err := b.Uploads(q.r.Context(), l.query, idMarker)
	type upload struct {
		Key       string
		UploadID  string `xml:"UploadId"`
		Initiated string
		uploadDescription
	}
	var uploads []upload
	for _, u := range page.Uploads {
		uploads = append(uploads, upload{l.encode(u.Key), u.ID, xmlTime(u.Initiated), q.describeUpload(u)})
	}
	l.addPrefixes(page.Prefixes)
	l.IsTruncated = page.NextKey != ""
	if err := cmp.Or(err, l.err); err != nil {
		return err
	}
	return q.writeXML(struct {
		XMLName            xml.Name
		Bucket, KeyMarker  string
		UploadIDMarker     string `xml:"UploadIdMarker"`
		NextKeyMarker      string
		NextUploadIDMarker string `xml:"NextUploadIdMarker"`
		MaxUploads         int
		listing
		Upload []upload
	}{elementName("ListMultipartUploadsResult"), q.bucket, l.marker, idMarker, l.encode(page.NextKey), page.NextID, l.query.Limit, l, uploads})
}
