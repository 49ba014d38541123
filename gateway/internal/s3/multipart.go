package s3

import (
	"cmp"
	"encoding/xml"
	"strconv"
	"strings"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

func (q *Request) partNumber() (int, error) {
	n, err := strconv.Atoi(q.query.Get("partNumber"))
	if err != nil || n < 1 || n > objects.MaxParts {
		return 0, s3err.New(s3err.InvalidArgument, "Part number must be an integer between 1 and %d, inclusive.", objects.MaxParts)
	}
	return n, nil
}

// checksumType returns the value of x-amz-checksum-type, if any.
func (q *Request) checksumType() (string, error) {
	value := strings.ToUpper(q.r.Header.Get("X-Amz-Checksum-Type"))
	if value != "" && value != objects.FullObject && value != objects.Composite {
		return "", s3err.New(s3err.InvalidRequest, "Value for x-amz-checksum-type header is invalid.")
	}
	return value, nil
}

func (q *Request) upload(b objects.Bucket) (*objects.Upload, error) {
	return b.Upload(q.r.Context(), q.key, q.query.Get("uploadId"))
}

func (q *Request) createMultipartUpload(b objects.Bucket) error {
	meta, metaErr := q.metadata()
	algorithm, algorithmErr := q.requestedAlgorithm()
	requested, typeErr := q.checksumType()
	if err := cmp.Or(metaErr, algorithmErr, typeErr); err != nil {
		return err
	}
	checksumType, ok := objects.ChecksumType(algorithm, requested)
	if !ok && algorithm == "" {
		return s3err.New(s3err.InvalidRequest, "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.")
	} else if !ok {
		return s3err.New(s3err.InvalidRequest, "The %s checksum type cannot be used with the %s checksum algorithm.", requested, strings.ToLower(string(algorithm)))
	}
	u, err := b.CreateUpload(q.r.Context(), q.key, meta, algorithm, checksumType)
	if err != nil {
		return err
	}
	if algorithm != "" {
		q.w.Header().Set("X-Amz-Checksum-Algorithm", string(algorithm))
		q.w.Header().Set("X-Amz-Checksum-Type", checksumType)
	}
	return q.writeXML(struct {
		XMLName     xml.Name
		Bucket, Key string
		UploadID    string `xml:"UploadId"`
	}{elementName("InitiateMultipartUploadResult"), q.bucket, q.key, u.ID})
}

func (q *Request) uploadPart(b objects.Bucket) error {
	number, err := q.partNumber()
	if err != nil {
		return err
	}
	u, err := q.upload(b)
	if err != nil {
		return err
	}
	body, err := q.body(u.Algorithm)
	if err != nil {
		return err
	}
	if given := body.Announced(); u.Algorithm != "" && given != u.Algorithm && (given != "" || u.ChecksumType == objects.Composite) {
		return s3err.New(s3err.InvalidRequest, "Checksum Type mismatch occurred, expected checksum Type: %s, actual checksum Type: %s",
			strings.ToLower(string(u.Algorithm)), strings.ToLower(string(cmp.Or(given, "null"))))
	}
	part, err := u.PutPart(q.r.Context(), number, bodyOf(body))
	if err == nil {
		q.w.Header().Set("ETag", quoted(part.ETag))
		setChecksum(q.w.Header(), part.Checksum)
	}
	return err
}

// sourceRange returns the bytes that x-amz-copy-source-range selects.
func sourceRange(header string, size int64) (span, error) {
	first, last, ok := rangeBounds(header)
	switch {
	case header == "":
		return span{n: size}, nil
	case !ok || first < 0:
		return span{}, s3err.New(s3err.InvalidArgument, "The x-amz-copy-source-range value must be of the form bytes=first-last "+
			"where first and last are the zero-based offsets of the first and last bytes to copy")
	case max(first, last) >= size:
		return span{}, s3err.New(s3err.InvalidArgument, "Range specified is not valid for source object of size: %d", size)
	}
	return parseRange(header, size)
}

func (q *Request) uploadPartCopy(b objects.Bucket) error {
	ctx := q.r.Context()
	number, err := q.partNumber()
	if err != nil {
		return err
	}
	if _, _, err := parseCopySource(q.r.Header.Get(copySource)); err != nil {
		return err
	}
	u, err := q.upload(b)
	if err != nil {
		return err
	}
	source, _, err := q.openSource(b)
	if err != nil {
		return err
	}
	defer source.Close(ctx)
	selected, err := sourceRange(q.r.Header.Get(copySource+"-Range"), source.Size)
	if err != nil {
		return err
	}
	var part objects.Part
	if err := q.keepAlive(func() (err error) {
		part, err = u.PutPart(ctx, number, source.Body(ctx, selected.off, selected.n, u.Algorithm))
		return err
	}); err != nil {
		return err
	}
	return q.writeXML(copyResult{
		XMLName: elementName("CopyPartResult"), ETag: quoted(part.ETag), LastModified: xmlTime(part.Modified), Checksum: checksumElement(part.Checksum),
	})
}

// listedPart is a part in a request to complete an upload.
type listedPart struct {
	PartNumber *int
	ETag       *string
	Others     []xmlChecksum `xml:",any"`
}

func (p *listedPart) parse() (part objects.Part, _ error) {
	if p.PartNumber == nil || p.ETag == nil {
		return part, errMalformedList()
	}
	if *p.PartNumber < 1 {
		return part, s3err.New(s3err.InvalidArgument, "PartNumber must be >= 1")
	}
	part = objects.Part{Number: *p.PartNumber, ETag: strings.ToLower(unquoted(*p.ETag))}
	for _, e := range p.Others {
		name, isChecksum := strings.CutPrefix(e.XMLName.Local, "Checksum")
		if !isChecksum || name == "" || e.Value == "" {
			continue
		}
		algorithm, err := payload.ParseAlgorithm(name)
		if err != nil {
			return part, err
		}
		sum, err := algorithm.Decode(strings.TrimSpace(e.Value))
		if err != nil || part.Checksum.Value != "" {
			return part, s3err.New(s3err.InvalidArgument, "Invalid Base64 or multiple checksums present in request")
		}
		part.Checksum = objects.NewChecksum(algorithm, sum)
	}
	return part, nil
}

func errMalformedList() error {
	return s3err.New(s3err.MalformedXML, "The XML you provided was not well-formed or did not validate against our published schema.")
}

// completion reads a request to complete an upload.
func (q *Request) completion() (c objects.Completion, err error) {
	c.Key, c.UploadID = q.key, q.query.Get("uploadId")
	var request struct{ Part []listedPart }
	var conditionsErr, typeErr, checksumErr error
	c.Conditions, conditionsErr = q.writeConditions()
	c.ChecksumType, typeErr = q.checksumType()
	c.Checksum.Algorithm, c.Checksum.Value, checksumErr = payload.ChecksumHeader(q.r.Header)
	if err := cmp.Or(q.readXML(&request), conditionsErr, typeErr, checksumErr); err != nil {
		return c, err
	}
	if algorithm := c.Checksum.Algorithm; algorithm != "" {
		sum, count, isComposite := strings.Cut(c.Checksum.Value, "-")
		_, notNumber := strconv.ParseUint(count, 10, 16)
		if _, err := algorithm.Decode(sum); err != nil || isComposite && notNumber != nil {
			return c, s3err.New(s3err.InvalidRequest, "Value for %s header is invalid.", algorithm.Header())
		}
	}
	if text := q.r.Header.Get("X-Amz-Mp-Object-Size"); text != "" {
		size, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return c, s3err.New(s3err.InvalidRequest, "Value for x-amz-mp-object-size header is invalid: '%.40s'", text)
		} else if size < 0 {
			return c, s3err.New(s3err.InvalidRequest, "Value for x-amz-mp-object-size header is less than zero: '%d'", size)
		}
		c.Size = &size
	}
	if len(request.Part) == 0 {
		return c, errMalformedList()
	}
	for _, p := range request.Part {
		part, err := p.parse()
		if err != nil {
			return c, err
		}
		c.Parts = append(c.Parts, part)
	}
	return c, nil
}

func (q *Request) completeMultipartUpload(b objects.Bucket) error {
	c, err := q.completion()
	if err != nil {
		return err
	}
	var o objects.Object
	if err := q.keepAlive(func() (err error) {
		o, err = b.Complete(q.r.Context(), c)
		return err
	}); err != nil {
		return err
	}
	return q.writeXML(struct {
		XMLName                     xml.Name
		Location, Bucket, Key, ETag string
		ChecksumType                string       `xml:",omitempty"`
		Checksum                    *xmlChecksum `xml:",any"`
	}{
		elementName("CompleteMultipartUploadResult"), q.location(q.r.URL.EscapedPath()),
		q.bucket, q.key, quoted(o.ETag), o.Checksum.Type(), checksumElement(o.Checksum),
	})
}

// location returns the URL of an escaped path.
func (q *Request) location(path string) string {
	return cmp.Or(q.v.Base.Scheme, "http") + "://" + q.r.Host + path
}

func (q *Request) abortMultipartUpload(b objects.Bucket) error {
	u, err := b.AnyUpload(q.r.Context(), q.key, q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	if text := q.r.Header.Get("X-Amz-If-Match-Initiated-Time"); text != "" {
		if t, err := parseTime(text); err != nil || t.Unix() != u.Initiated.Unix() {
			return objects.PreconditionFailed("x-amz-if-match-initiated-time")
		}
	}
	return q.noContent(u.Abort(q.r.Context()))
}

// uploadDescription is what both the listing of uploads and that of parts say about an upload.
type uploadDescription struct {
	Initiator, Owner  *owner
	StorageClass      string
	ChecksumAlgorithm string `xml:",omitempty"`
	ChecksumType      string `xml:",omitempty"`
}

func (q *Request) describeUpload(u *objects.Upload) uploadDescription {
	who := q.ownerOf(u.Initiator())
	return uploadDescription{who, who, storageClass, string(u.Algorithm), u.ChecksumType}
}

func (q *Request) listParts(b objects.Bucket) error {
	limit, limitErr := q.limit("max-parts", maxPage)
	after, afterErr := q.limit("part-number-marker", objects.MaxParts)
	if err := cmp.Or(limitErr, afterErr); err != nil {
		return err
	}
	if q.query.Get("part-number-marker") == "" {
		after = 0
	}
	u, err := b.AnyUpload(q.r.Context(), q.key, q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	parts, more, err := u.Parts(q.r.Context(), after, limit)
	if err != nil {
		return err
	}
	type part struct {
		PartNumber         int
		LastModified, ETag string
		Size               int64
		Checksum           *xmlChecksum `xml:",any"`
	}
	var list []part
	next := after
	for _, p := range parts {
		list, next = append(list, part{p.Number, xmlTime(p.Modified), quoted(p.ETag), p.Size, checksumElement(p.Checksum)}), p.Number
	}
	return q.writeXML(struct {
		XMLName                                          xml.Name
		Bucket, Key                                      string
		UploadID                                         string `xml:"UploadId"`
		PartNumberMarker, NextPartNumberMarker, MaxParts int
		IsTruncated                                      bool
		uploadDescription
		Part []part
	}{elementName("ListPartsResult"), q.bucket, q.key, u.ID, after, next, limit, more, q.describeUpload(u), list})
}
