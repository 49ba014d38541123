package s3

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"mime"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// getObject answers GET and HEAD. It starts over if the file changes before the response begins.
func (q *Request) getObject(b objects.Bucket) error {
	if _, err := q.partNumber(); err != nil && q.query.Get("partNumber") != "" {
		return err
	}
	const attempts = 3
	for i := 1; i <= attempts; i++ {
		if err := q.sendObject(b, i == attempts); !errors.Is(err, frontend.ErrRewritten) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
	}
	return s3err.New(s3err.SlowDown, "Another client keeps rewriting the object's file. Try again.")
}

// sendObject is one attempt of getObject. If a read fails after the status has been sent, it aborts
// the connection, so that the client cannot mistake a partial body for a complete one.
func (q *Request) sendObject(b objects.Bucket, keepsChanging bool) error {
	ctx := q.r.Context()
	open := b.OpenToRead
	if q.r.Method == http.MethodHead {
		open = b.Open
	}
	c, err := open(ctx, q.key)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	if keepsChanging && c.Foreign() && !c.BeingWritten { // Some programs open their log for each line.
		c.ExpectWrites(ctx)
	}
	current, err := q.readConditions("", &c.Object)
	if err != nil {
		return err
	}
	header := q.objectHeader(&c.Object)
	if current {
		maps.Copy(q.w.Header(), header)
		q.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	selected, err := q.selectBytes(ctx, c, header)
	if err != nil {
		return err
	}
	status := http.StatusOK
	if selected.partial {
		status = http.StatusPartialContent
		header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", selected.off, selected.off+selected.n-1, c.Size))
	}
	if selected.n == c.Size && q.wantsChecksum() && header.Get(c.Checksum.Algorithm.Header()) == "" {
		setObjectChecksum(header, c.Checksum)
	}
	header.Set("Content-Length", strconv.FormatInt(selected.n, 10))
	begun := false
	begin := func() {
		begun = true
		maps.Copy(q.w.Header(), header)
		q.w.WriteHeader(status)
	}
	if q.r.Method == http.MethodHead || selected.n == 0 {
		begin()
		return nil
	}
	check := c.Check(selected.off, selected.n)
	err = q.v.Read(ctx, q.w, c.File, selected.off, selected.n, func(p []byte) error {
		if err := check.Pass(ctx, p); err != nil {
			return err
		}
		if !begun {
			begin()
		}
		_, err := q.w.Write(p)
		return err
	})
	if err != nil && begun {
		panic(http.ErrAbortHandler)
	}
	return err
}

func (q *Request) wantsChecksum() bool {
	return strings.EqualFold(q.r.Header.Get("X-Amz-Checksum-Mode"), "ENABLED")
}

// objectHeader returns the headers that describe an object.
func (q *Request) objectHeader(o *objects.Object) http.Header {
	h := http.Header{}
	h.Set("Content-Type", "binary/octet-stream")
	if strings.HasSuffix(o.Key, "/") {
		h.Set("Content-Type", "application/x-directory")
	} else if o.Foreign() {
		h.Set("Content-Type", cmp.Or(mime.TypeByExtension(path.Ext(o.Key)), "binary/octet-stream"))
	}
	setMetadata(h, o.Metadata)
	for name := range strings.FieldsSeq(contentHeaders) {
		if value := q.query.Get("response-" + name); value != "" {
			h.Set(name, value)
		}
	}
	h.Set("ETag", quoted(o.ETag))
	h.Set("Last-Modified", o.Modified.UTC().Format(http.TimeFormat))
	h.Set("Accept-Ranges", "bytes")
	h.Set("X-Amz-Storage-Class", storageClass)
	return h
}

// span is the bytes of an object that a request selects.
type span struct {
	off, n  int64
	partial bool // The response has a Content-Range.
}

// selectBytes applies Range or partNumber, and adds what it knows about the part to header.
func (q *Request) selectBytes(ctx context.Context, c *objects.Content, header http.Header) (span, error) {
	byteRange := q.r.Header.Get("Range")
	if !q.query.Has("partNumber") {
		if ifRange := q.r.Header.Get("If-Range"); ifRange != "" && unquoted(ifRange) != c.ETag {
			byteRange = ""
		}
		selected, err := parseRange(byteRange, c.Size)
		if err != nil {
			q.w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", c.Size))
		}
		return selected, err
	}
	number, err := q.partNumber()
	if err != nil {
		return span{}, err
	} else if byteRange != "" {
		return span{}, s3err.New(s3err.InvalidRequest, "Cannot specify both Range header and partNumber query parameter")
	}
	parts, err := c.Parts(ctx, q.wantsChecksum())
	if err != nil {
		return span{}, err
	} else if parts == nil {
		parts = []objects.Part{{Size: c.Size}}
	} else {
		header.Set("X-Amz-Mp-Parts-Count", strconv.Itoa(len(parts)))
	}
	if number > len(parts) {
		return span{}, s3err.New(s3err.InvalidPartNumber, "The requested partnumber is not satisfiable.")
	}
	part := parts[number-1]
	if setChecksum(header, part.Checksum); part.Checksum.Value != "" {
		header.Set("X-Amz-Checksum-Type", c.Checksum.Type())
	}
	selected := span{n: part.Size, partial: part.Size > 0}
	for _, earlier := range parts[:number-1] {
		selected.off += earlier.Size
	}
	return selected, nil
}

// rangeBounds reads "bytes=FIRST-LAST". A bound that is left out is -1.
func rangeBounds(header string) (first, last int64, ok bool) {
	spec, inBytes := strings.CutPrefix(strings.ToLower(header), "bytes=")
	from, to, dash := strings.Cut(spec, "-")
	bound := func(text string) int64 {
		if text == "" {
			return -1
		}
		n, _ := strconv.ParseInt(text, 10, 64) // ParseInt saturates on overflow.
		return n
	}
	first, last = bound(from), bound(to)
	return first, last, inBytes && dash && from+to != "" && strings.Trim(from+to, "0123456789") == "" && (to == "" || first <= last)
}

// parseRange returns the bytes that a Range header selects. Like S3, it ignores a header that is
// malformed or has several ranges.
func parseRange(header string, size int64) (span, error) {
	first, last, ok := rangeBounds(header)
	switch {
	case !ok, first < 0 && last > 0 && size == 0:
		return span{n: size}, nil
	case first < 0:
		first, last = size-min(last, size), math.MaxInt64
	case last < 0:
		last = math.MaxInt64
	}
	if first >= size {
		return span{}, s3err.New(s3err.InvalidRange, "The requested range is not satisfiable")
	}
	return span{first, min(last, size-1) - first + 1, true}, nil
}

type attributesResult struct {
	XMLName      xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ GetObjectAttributesResponse"`
	ETag         string   `xml:",omitempty"`
	Checksum     *checksumAttribute
	ObjectParts  *partsAttribute
	StorageClass string `xml:",omitempty"`
	ObjectSize   *int64
}

type checksumAttribute struct {
	Value        *xmlChecksum `xml:",any"`
	ChecksumType string
}

type partsAttribute struct {
	PartsCount int
	*partsPage
}

type partsPage struct {
	PartNumberMarker, NextPartNumberMarker, MaxParts int
	IsTruncated                                      bool
	Part                                             []partAttribute
}

type partAttribute struct {
	PartNumber int
	Size       int64
	Checksum   *xmlChecksum `xml:",any"`
}

// describeParts returns nil unless the object was uploaded in parts. Like S3, it lists the parts
// only if they have checksums.
func (q *Request) describeParts(c *objects.Content) (*partsAttribute, error) {
	after, afterErr := strconv.ParseUint(cmp.Or(q.r.Header.Get("X-Amz-Part-Number-Marker"), "0"), 10, 31)
	limit, limitErr := strconv.ParseUint(cmp.Or(q.r.Header.Get("X-Amz-Max-Parts"), "1000"), 10, 31)
	if afterErr != nil || limitErr != nil {
		return nil, s3err.New(s3err.InvalidArgument, "x-amz-part-number-marker and x-amz-max-parts must be integers that are not negative.")
	}
	parts, err := c.Parts(q.r.Context(), true)
	if err != nil || parts == nil {
		return nil, err
	} else if parts[0].Checksum.Value == "" {
		return &partsAttribute{PartsCount: len(parts)}, nil
	}
	page := &partsPage{PartNumberMarker: int(after), NextPartNumberMarker: int(after), MaxParts: min(int(limit), maxPage)}
	for _, p := range parts[min(int(after), len(parts)):] {
		if page.IsTruncated = len(page.Part) == page.MaxParts; page.IsTruncated {
			break
		}
		page.Part, page.NextPartNumberMarker = append(page.Part, partAttribute{p.Number, p.Size, checksumElement(p.Checksum)}), p.Number
	}
	return &partsAttribute{len(parts), page}, nil
}

func (q *Request) getObjectAttributes(b objects.Bucket) error {
	ctx := q.r.Context()
	c, err := b.Open(ctx, q.key)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	if current, err := q.readConditions("", &c.Object); err != nil {
		return err
	} else if current {
		q.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	names := strings.Fields(strings.ReplaceAll(strings.Join(q.r.Header.Values("X-Amz-Object-Attributes"), " "), ",", " "))
	if len(names) == 0 {
		return s3err.New(s3err.InvalidRequest, "The x-amz-object-attributes header specifying the attributes to be retrieved is either missing or empty")
	}
	var result attributesResult
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		switch name {
		case "ETag":
			result.ETag = c.ETag
		case "StorageClass":
			result.StorageClass = storageClass
		case "ObjectSize":
			result.ObjectSize = &c.Size
		case "Checksum":
			if sum := c.Checksum; sum.Value != "" {
				sum.Value, _, _ = strings.Cut(sum.Value, "-")
				result.Checksum = &checksumAttribute{checksumElement(sum), c.Checksum.Type()}
			}
		case "ObjectParts":
			if result.ObjectParts, err = q.describeParts(c); err != nil {
				return err
			}
		default:
			return s3err.New(s3err.InvalidArgument, "Invalid attribute name specified.")
		}
	}
	q.w.Header().Set("Last-Modified", c.Modified.UTC().Format(http.TimeFormat))
	return q.writeXML(result)
}
