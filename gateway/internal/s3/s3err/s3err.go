// Package s3err has the error codes of S3. It is part of the gateway's implementation.
package s3err

import (
	"fmt"
	"net/http"
)

// Code is the name by which S3 clients recognize an error.
type Code string

// The codes, grouped by status.
const (
	AuthorizationHeaderMalformed      Code = "AuthorizationHeaderMalformed"
	AuthorizationQueryParametersError Code = "AuthorizationQueryParametersError"
	BadDigest                         Code = "BadDigest"
	BadRequest                        Code = "BadRequest"
	ContentSHA256Mismatch             Code = "XAmzContentSHA256Mismatch"
	DirectoryObjectContainsData       Code = "DirectoryObjectContainsData"
	EntityTooLarge                    Code = "EntityTooLarge"
	EntityTooSmall                    Code = "EntityTooSmall"
	IncompleteBody                    Code = "IncompleteBody"
	InvalidArgument                   Code = "InvalidArgument"
	InvalidBucketName                 Code = "InvalidBucketName"
	InvalidDigest                     Code = "InvalidDigest"
	InvalidPart                       Code = "InvalidPart"
	InvalidPartOrder                  Code = "InvalidPartOrder"
	InvalidPolicyDocument             Code = "InvalidPolicyDocument"
	InvalidRedirectLocation           Code = "InvalidRedirectLocation"
	InvalidRequest                    Code = "InvalidRequest"
	InvalidTag                        Code = "InvalidTag"
	InvalidURI                        Code = "InvalidURI"
	KeyTooLong                        Code = "KeyTooLongError"
	MalformedPOSTRequest              Code = "MalformedPOSTRequest"
	MalformedTrailer                  Code = "MalformedTrailerError"
	MalformedXML                      Code = "MalformedXML"
	MaxMessageLengthExceeded          Code = "MaxMessageLengthExceeded"
	MaxPostPreDataLengthExceeded      Code = "MaxPostPreDataLengthExceededError"
	MetadataTooLarge                  Code = "MetadataTooLarge"
	RequestTimeout                    Code = "RequestTimeout"

	AccessDenied          Code = "AccessDenied"
	AccessForbidden       Code = "AccessForbidden"
	InvalidAccessKeyID    Code = "InvalidAccessKeyId"
	QuotaExceeded         Code = "QuotaExceeded"
	RequestTimeTooSkewed  Code = "RequestTimeTooSkewed"
	SignatureDoesNotMatch Code = "SignatureDoesNotMatch"

	NoSuchBucket Code = "NoSuchBucket"
	NoSuchKey    Code = "NoSuchKey"
	NoSuchUpload Code = "NoSuchUpload"

	NoEncryptionConfiguration            Code = "ServerSideEncryptionConfigurationNotFoundError"
	NoObjectLockConfiguration            Code = "ObjectLockConfigurationNotFoundError"
	NoOwnershipControls                  Code = "OwnershipControlsNotFoundError"
	NoReplicationConfiguration           Code = "ReplicationConfigurationNotFoundError"
	NoSuchBucketPolicy                   Code = "NoSuchBucketPolicy"
	NoSuchCORSConfiguration              Code = "NoSuchCORSConfiguration"
	NoSuchLifecycleConfiguration         Code = "NoSuchLifecycleConfiguration"
	NoSuchPublicAccessBlockConfiguration Code = "NoSuchPublicAccessBlockConfiguration"
	NoSuchTagSet                         Code = "NoSuchTagSet"
	NoSuchWebsiteConfiguration           Code = "NoSuchWebsiteConfiguration"

	MethodNotAllowed Code = "MethodNotAllowed"

	BucketAlreadyExists        Code = "BucketAlreadyExists"
	BucketAlreadyOwnedByYou    Code = "BucketAlreadyOwnedByYou"
	BucketNotEmpty             Code = "BucketNotEmpty"
	ConditionalRequestConflict Code = "ConditionalRequestConflict"
	ExistingObjectIsDirectory  Code = "ExistingObjectIsDirectory"
	ObjectParentIsFile         Code = "ObjectParentIsFile"
	OperationAborted           Code = "OperationAborted"

	MissingContentLength Code = "MissingContentLength"

	PreconditionFailed Code = "PreconditionFailed"

	InvalidPartNumber Code = "InvalidPartNumber"
	InvalidRange      Code = "InvalidRange"

	InternalError Code = "InternalError"

	NotImplemented Code = "NotImplemented"

	ServiceUnavailable Code = "ServiceUnavailable"
	SlowDown           Code = "SlowDown"

	InsufficientStorage Code = "InsufficientStorage"
)

// Status returns the HTTP status of a response with this code.
func (c Code) Status() int {
	switch c {
	case AccessDenied, AccessForbidden, InvalidAccessKeyID, QuotaExceeded, RequestTimeTooSkewed, SignatureDoesNotMatch:
		return http.StatusForbidden
	case NoSuchBucket, NoSuchKey, NoSuchUpload, NoEncryptionConfiguration, NoObjectLockConfiguration, NoOwnershipControls,
		NoReplicationConfiguration, NoSuchBucketPolicy, NoSuchCORSConfiguration, NoSuchLifecycleConfiguration,
		NoSuchPublicAccessBlockConfiguration, NoSuchTagSet, NoSuchWebsiteConfiguration:
		return http.StatusNotFound
	case MethodNotAllowed:
		return http.StatusMethodNotAllowed
	case BucketAlreadyExists, BucketAlreadyOwnedByYou, BucketNotEmpty, ConditionalRequestConflict, ExistingObjectIsDirectory,
		ObjectParentIsFile, OperationAborted:
		return http.StatusConflict
	case MissingContentLength:
		return http.StatusLengthRequired
	case PreconditionFailed:
		return http.StatusPreconditionFailed
	case InvalidPartNumber, InvalidRange:
		return http.StatusRequestedRangeNotSatisfiable
	case InternalError:
		return http.StatusInternalServerError
	case NotImplemented:
		return http.StatusNotImplemented
	case ServiceUnavailable, SlowDown:
		return http.StatusServiceUnavailable
	case InsufficientStorage:
		return http.StatusInsufficientStorage
	}
	return http.StatusBadRequest
}

// Error is an error that a client receives as it is.
type Error struct {
	Code      Code
	Message   string // names the cause; it never contains a secret or a signature
	Condition string // for PreconditionFailed: the header whose condition does not hold
}

// New returns an *Error with a formatted message.
func New(code Code, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return string(e.Code) + ": " + e.Message }
