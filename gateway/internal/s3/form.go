package s3

import (
	"cmp"
	"encoding/xml"
	"io"
	"math"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/signature"
)

// form is an upload from an HTML form. Its signature covers only its policy, which says what the
// other fields may be.
type form struct {
	fields map[string]string // those before the file, by their names in lower case
	file   io.Reader
	policy *signature.Policy
}

// maxFormBytes bounds what the gateway reads before it has verified the signature.
const maxFormBytes = 64 << 10

// formBoundary returns the boundary of a request's form, or "" if it is not a form upload.
func (q *Request) formBoundary() string {
	if q.r.Method != http.MethodPost || q.bucket == "" || q.key != "" {
		return ""
	}
	if kind, params, err := mime.ParseMediaType(q.r.Header.Get("Content-Type")); err == nil && kind == "multipart/form-data" {
		return params["boundary"]
	}
	return ""
}

// parseForm reads a form up to its file. The fields then take the place of the request's headers,
// which nobody has signed.
func (q *Request) parseForm(boundary string) (err error) {
	if err := q.form.read(q.r.Body, boundary); err != nil {
		return err
	}
	q.key = q.form.fields["key"]
	if q.signature, q.form.policy, err = signature.ParseForm(q.form.fields); err != nil {
		return err
	}
	q.r.Header = http.Header{}
	for name, value := range q.form.fields {
		if name == "acl" {
			name = aclHeader
		} else if !isContentHeader(name) && name != "content-md5" && !strings.HasPrefix(name, "x-amz-") {
			continue
		}
		if _, twice := q.r.Header[http.CanonicalHeaderKey(name)]; twice || strings.ContainsAny(value, "\r\n\x00") {
			return s3err.New(s3err.InvalidArgument, "The field %.100q is given twice, or has a line break.", name)
		}
		q.r.Header.Set(name, value)
	}
	return nil
}

func (f *form) read(body io.Reader, boundary string) error {
	limited := &io.LimitedReader{R: body, N: maxFormBytes}
	parts := multipart.NewReader(limited, boundary)
	for f.fields = map[string]string{}; ; {
		var name string
		var value []byte
		part, err := parts.NextRawPart()
		if err == nil {
			if name = strings.ToLower(part.FormName()); name != "file" {
				value, err = io.ReadAll(part)
			}
		}
		_, twice := f.fields[name]
		switch {
		case limited.N == 0:
			return s3err.New(s3err.MaxPostPreDataLengthExceeded, "The fields before the file must have less than %d bytes.", maxFormBytes)
		case err == io.EOF:
			return s3err.New(s3err.InvalidArgument, "The form needs a field named file, after all other fields.")
		case err != nil:
			return s3err.New(s3err.MalformedPOSTRequest, "The body is not well-formed multipart/form-data.")
		case twice:
			return s3err.New(s3err.InvalidArgument, "The form has the field %.100q twice.", name)
		case name == "file":
			filename := part.FileName()
			filename = filename[strings.LastIndexByte(filename, '\\')+1:] // Some browsers send a path of Windows.
			f.file, limited.N = part, math.MaxInt64
			return f.insertFilename(filename)
		}
		f.fields[name] = string(value)
	}
}

// signatureFields are the fields of a form that make up its signature.
const signatureFields = "policy signature awsaccesskeyid x-amz-algorithm x-amz-credential x-amz-date x-amz-signature x-amz-security-token"

// insertFilename replaces ${filename} in all fields but those of the signature.
func (f *form) insertFilename(filename string) error {
	const variable = "${filename}"
	added := 0
	for name, value := range f.fields {
		if slices.Contains(strings.Fields(signatureFields), name) {
			continue
		}
		if added += strings.Count(value, variable) * len(filename); added > maxFormBytes {
			return s3err.New(s3err.MaxPostPreDataLengthExceeded, "The file's name may add at most %d bytes to the fields.", maxFormBytes)
		}
		f.fields[name] = strings.ReplaceAll(value, variable, filename)
	}
	return nil
}

// formMetadata returns what a form wants to be stored with its object.
func (q *Request) formMetadata() (objects.Metadata, error) {
	meta, err := q.metadata()
	if text := q.form.fields["tagging"]; text != "" && err == nil {
		var tags tagging
		err = decodeXML([]byte(text), &tags)
		meta.Tags, err = tags.TagSet.Tag, cmp.Or(err, checkTags(tags.TagSet.Tag, maxTags))
	}
	return meta, err
}

func (q *Request) postObject(b objects.Bucket) error {
	f := q.form
	if q.key == "" {
		return s3err.New(s3err.InvalidArgument, "The form needs a field named key, before the file.")
	}
	q.r.Body, q.r.ContentLength = io.NopCloser(f.policy.LimitLength(f.file)), -1
	meta, metaErr := q.formMetadata()
	body, bodyErr := q.newReader(payload.Options{})
	if err := cmp.Or(f.policy.Check(q.bucket, f.fields), metaErr, bodyErr); err != nil {
		return err
	}
	o, err := b.Put(q.r.Context(), q.key, bodyOf(body), meta, objects.Conditions{})
	if err != nil {
		return err
	}
	h, location := q.w.Header(), q.location(strings.TrimSuffix(q.r.URL.EscapedPath(), "/")+"/"+escapeKey(q.key))
	h.Set("ETag", quoted(o.ETag))
	h.Set("Location", location)
	setObjectChecksum(h, o.Checksum)
	next, err := url.Parse(cmp.Or(f.fields["success_action_redirect"], f.fields["redirect"]))
	switch status, _ := strconv.Atoi(f.fields["success_action_status"]); {
	case err == nil && (next.Scheme == "http" || next.Scheme == "https"):
		stored := url.Values{"bucket": {q.bucket}, "key": {q.key}, "etag": {quoted(o.ETag)}}
		next.RawQuery = strings.TrimPrefix(next.RawQuery+"&"+stored.Encode(), "&")
		h.Set("Location", next.String())
		q.w.WriteHeader(http.StatusSeeOther)
	case status == http.StatusCreated:
		return q.writeDocument(status, struct {
			XMLName                     xml.Name `xml:"PostResponse"`
			Location, Bucket, Key, ETag string
		}{Location: location, Bucket: q.bucket, Key: q.key, ETag: quoted(o.ETag)})
	case status != http.StatusOK:
		q.w.WriteHeader(http.StatusNoContent)
	}
	return nil
}
