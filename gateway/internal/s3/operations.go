package s3

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// level is what the address of a request names.
type level int

const (
	onService level = iota
	onBucket
	onObject
)

const copySource = "X-Amz-Copy-Source"

// operation is a row of the routing table.
type operation struct {
	name   string // as in the AWS API reference
	method string
	level  level
	// selector is the query parameter that selects the operation, if any. params lists the other
	// parameters that it understands.
	selector, params string
	copies           bool // The request has x-amz-copy-source.
	isForm           bool // The request is an upload from an HTML form.
	public           bool // It needs no signature in a public bucket.
	// readsBody means that serve reads the body. Otherwise the body is verified and discarded.
	readsBody bool
	// serve answers the request, unless it returns an error.
	serve func(*Request) error
}

// allOperations returns the routing table. The first matching row applies.
func (f *FrontEnd) allOperations() []operation {
	const (
		get, head, put, post, del = http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodDelete

		listing = "prefix delimiter encoding-type "
		reading = "versionId partNumber response-cache-control response-content-disposition response-content-encoding " +
			"response-content-language response-content-type response-expires"
	)
	return append(settingOperations(), []operation{
		{name: "ListBuckets", serve: (*Request).listBuckets, method: get, level: onService, params: "prefix max-buckets continuation-token bucket-region"},

		{name: "GetBucketLocation", public: true, serve: inBucket((*Request).getBucketLocation), method: get, level: onBucket, selector: "location"},
		{name: "GetBucketAcl", serve: inBucket((*Request).getACL), method: get, level: onBucket, selector: "acl"},
		{name: "PutBucketAcl", serve: inBucket((*Request).putACL), method: put, level: onBucket, selector: "acl", readsBody: true},
		{name: "GetBucketTagging", serve: inBucket((*Request).getBucketTagging), method: get, level: onBucket, selector: "tagging"},
		{name: "PutBucketTagging", serve: inBucket((*Request).putBucketTagging), method: put, level: onBucket, selector: "tagging", readsBody: true},
		{name: "DeleteBucketTagging", serve: inBucket((*Request).deleteBucketTagging), method: del, level: onBucket, selector: "tagging"},
		{name: "GetBucketLifecycleConfiguration", serve: inBucket((*Request).getBucketLifecycle), method: get, level: onBucket, selector: "lifecycle"},
		{name: "PutBucketLifecycleConfiguration", serve: inBucket((*Request).putBucketLifecycle), method: put, level: onBucket, selector: "lifecycle", readsBody: true},
		{name: "DeleteBucketLifecycle", serve: inBucket((*Request).deleteBucketLifecycle), method: del, level: onBucket, selector: "lifecycle"},
		{name: "ListMultipartUploads", serve: inBucket((*Request).listMultipartUploads), method: get, level: onBucket, selector: "uploads", params: listing + "max-uploads key-marker upload-id-marker"},
		{name: "ListObjectVersions", serve: inBucket((*Request).listObjectVersions), method: get, level: onBucket, selector: "versions", params: listing + "max-keys key-marker version-id-marker"},
		{name: "ListObjectsV2", public: true, serve: inBucket((*Request).listObjectsV2), method: get, level: onBucket, selector: "list-type", params: listing + "max-keys continuation-token start-after fetch-owner"},
		{name: "ListObjects", public: true, serve: inBucket((*Request).listObjects), method: get, level: onBucket, params: listing + "max-keys marker"},
		{name: "HeadBucket", public: true, serve: inBucket((*Request).headBucket), method: head, level: onBucket},
		{name: "CreateBucket", readsBody: true, serve: inBucket((*Request).createBucket), method: put, level: onBucket},
		{name: "DeleteObjects", serve: inBucket((*Request).deleteObjects), method: post, level: onBucket, selector: "delete", readsBody: true},
		{name: "PostObject", serve: inBucket((*Request).postObject), method: post, level: onBucket, isForm: true, readsBody: true},
		{name: "DeleteBucket", serve: inBucket((*Request).deleteBucket), method: del, level: onBucket},

		{name: "ListParts", serve: inBucket((*Request).listParts), method: get, level: onObject, selector: "uploadId", params: "max-parts part-number-marker encoding-type"},
		{name: "GetObjectTagging", serve: inBucket((*Request).getObjectTagging), method: get, level: onObject, selector: "tagging", params: "versionId"},
		{name: "GetObjectAcl", serve: inBucket((*Request).getACL), method: get, level: onObject, selector: "acl", params: "versionId"},
		{name: "GetObjectAttributes", serve: inBucket((*Request).getObjectAttributes), method: get, level: onObject, selector: "attributes", params: "versionId"},
		{name: "GetObject", public: true, serve: inBucket((*Request).getObject), method: get, level: onObject, params: reading},
		{name: "HeadObject", public: true, serve: inBucket((*Request).getObject), method: head, level: onObject, params: reading},
		{name: "UploadPartCopy", serve: inBucket((*Request).uploadPartCopy), method: put, level: onObject, selector: "uploadId", params: "partNumber", copies: true},
		{name: "UploadPart", serve: inBucket((*Request).uploadPart), method: put, level: onObject, selector: "uploadId", params: "partNumber", readsBody: true},
		{name: "PutObjectTagging", serve: inBucket((*Request).putObjectTagging), method: put, level: onObject, selector: "tagging", params: "versionId", readsBody: true},
		{name: "PutObjectAcl", serve: inBucket((*Request).putACL), method: put, level: onObject, selector: "acl", params: "versionId", readsBody: true},
		{name: "CopyObject", serve: inBucket((*Request).copyObject), method: put, level: onObject, copies: true},
		{name: "PutObject", serve: inBucket((*Request).putObject), method: put, level: onObject, readsBody: true},
		{name: "CreateMultipartUpload", serve: inBucket((*Request).createMultipartUpload), method: post, level: onObject, selector: "uploads"},
		{name: "CompleteMultipartUpload", serve: inBucket((*Request).completeMultipartUpload), method: post, level: onObject, selector: "uploadId", readsBody: true},
		{name: "AbortMultipartUpload", serve: inBucket((*Request).abortMultipartUpload), method: del, level: onObject, selector: "uploadId"},
		{name: "DeleteObjectTagging", serve: inBucket((*Request).deleteObjectTagging), method: del, level: onObject, selector: "tagging", params: "versionId"},
		{name: "DeleteObject", serve: inBucket((*Request).deleteObject), method: del, level: onObject, params: "versionId"},
	}...)
}

// operationOf returns the operation that a request asks for, or nil.
func (f *FrontEnd) operationOf(q *Request) *operation {
	at := onService
	if q.key != "" {
		at = onObject
	} else if q.bucket != "" {
		at = onBucket
	}
	copies := q.r.Header.Values(copySource) != nil
	for i := range f.operations {
		op := &f.operations[i]
		if op.method == q.r.Method && op.level == at && op.copies == copies && op.isForm == (q.form != nil) &&
			(op.selector == "" || q.query.Has(op.selector)) && q.strayParam(op) == "" {
			return op
		}
	}
	return nil
}

// objectSubresources are the parameters by which S3 selects another operation on an object.
const objectSubresources = "acl annotation attributes legal-hold part renameObject restore retention select tagging torrent uploadId uploads"

// strayParam returns a parameter that may select another operation than op, or "". Ignoring one
// would let PUT ?retention overwrite an object. Like S3, a read of an object ignores all but
// subresources, because web pages add parameters to defeat caches. Other reads ignore unknown
// parameters that have a value, because subresources have none.
func (q *Request) strayParam(op *operation) string {
	reads := op.method == http.MethodGet || op.method == http.MethodHead
	for _, name := range slices.Sorted(maps.Keys(q.query)) {
		known := name == op.selector || slices.Contains(strings.Fields(op.params), name) || isCommonParam(name)
		selects := q.query.Get(name) == ""
		if q.key != "" {
			selects = slices.Contains(strings.Fields(objectSubresources), name)
		}
		if !known && (!reads || selects) {
			return name
		}
	}
	return ""
}

// isCommonParam reports whether a parameter belongs to a signature, stands for a header, or is one
// of the labels that S3 ignores, such as x-id.
func isCommonParam(name string) bool {
	lower := strings.ToLower(name)
	return strings.HasPrefix(lower, "x-") || lower == "content-type" || lower == "content-md5" ||
		name == "AWSAccessKeyId" || name == "Signature" || name == "Expires"
}

// checkSupported returns an error if the request asks for anything that the gateway does not do.
func (q *Request) checkSupported() error {
	if q.bucket == "" && q.key != "" {
		return s3err.New(s3err.InvalidBucketName, "The name of the bucket is empty.")
	}
	if q.op == nil {
		return q.noOperation()
	}
	for _, name := range slices.Sorted(maps.Keys(q.r.Header)) {
		if feature := unsupportedFeature(strings.ToLower(name), strings.Join(q.r.Header[name], ",")); feature != "" {
			return s3err.New(s3err.NotImplemented, "dfs does not implement %s, which the header %s asks for.", feature, strings.ToLower(name))
		}
	}
	if objects.Access(q.r.Header.Get(aclHeader)) == objects.PublicRead && !q.inPublicBucket() {
		return errNotPublic()
	}
	for name := range q.query {
		if q.anonymous && strings.HasPrefix(name, "response-") { // Anybody could make a link that shows a file as a web page.
			return s3err.New(s3err.InvalidRequest, "Only a signed request can choose the headers of its response.")
		}
	}
	if version := q.query["versionId"]; version != nil && !slices.Equal(version, []string{"null"}) {
		return s3err.New(s3err.InvalidArgument, "dfs does not keep versions of objects, so versionId must be null.")
	}
	if payload.IsChunked(q.signature.Payload) && !q.op.readsBody {
		return s3err.New(s3err.InvalidRequest, "%s takes no body in the aws-chunked encoding.", q.op.name)
	}
	return nil
}

// noOperation explains why the table has no operation for the request.
func (q *Request) noOperation() error {
	method, stray := q.r.Method, q.strayParam(&operation{method: q.r.Method})
	switch {
	case stray == "partNumber" && method == http.MethodPut:
		return s3err.New(s3err.InvalidArgument, "The parameter partNumber needs uploadId.")
	case q.r.Header.Values(copySource) != nil && method != http.MethodPut:
		return s3err.New(s3err.InvalidArgument, "Only a PUT of an object or a part can have x-amz-copy-source.")
	case stray != "":
		return s3err.New(s3err.NotImplemented, "dfs does not implement %s with the parameter %.100q.", method, stray)
	case method == http.MethodPost && q.bucket != "" && q.key == "":
		return s3err.New(s3err.InvalidRequest, "A POST to a bucket must be multipart/form-data, with its signature only in the form.")
	}
	return s3err.New(s3err.MethodNotAllowed, "This resource does not allow the method %.20s.", method)
}

// unsupportedFeature returns what a header asks for, if the gateway must not ignore it. name is in
// lower case.
func unsupportedFeature(name, value string) string {
	has := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	switch {
	case value == "":
	case has("x-amz-server-side-encryption"), has("x-amz-copy-source-server-side-encryption"):
		return "server-side encryption"
	case has("x-amz-object-lock-"), name == "x-amz-bucket-object-lock-enabled" && !strings.EqualFold(value, "false"):
		return "object lock"
	case has("x-amz-grant-"), name == "x-amz-acl" && value != "private" && value != "public-read" && value != "bucket-owner-full-control":
		return "S3 ACLs other than private and public-read"
	case name == "x-amz-write-offset-bytes", name == "content-range":
		return "writes to a part of an object"
	case name == "x-amz-expected-bucket-owner", name == "x-amz-source-expected-bucket-owner":
		return "this condition"
	}
	return ""
}
