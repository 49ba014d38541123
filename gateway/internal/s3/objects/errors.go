package objects

import (
	"errors"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
)

// hasCode reports whether err is an S3 error with the given code.
func hasCode(err error, code s3err.Code) bool {
	e, ok := errors.AsType[*s3err.Error](err)
	return ok && e.Code == code
}

// Where S3 has a fixed message for an error, these use it, because some clients compare it.

func errNoSuchBucket() error {
	return s3err.New(s3err.NoSuchBucket, "The specified bucket does not exist.")
}

func errNoSuchKey() error { return s3err.New(s3err.NoSuchKey, "The specified key does not exist.") }

func errNoSuchUpload() error {
	return s3err.New(s3err.NoSuchUpload, "The specified multipart upload does not exist. "+
		"The upload ID may be invalid, or the upload may have been aborted or completed.")
}

// PreconditionFailed returns the error for the condition in a header that does not hold.
func PreconditionFailed(header string) error {
	return &s3err.Error{Code: s3err.PreconditionFailed, Message: "At least one of the pre-conditions you specified did not hold.", Condition: header}
}

func errInvalidPart() error {
	return s3err.New(s3err.InvalidPart, "One or more of the specified parts could not be found. "+
		"The part may not have been uploaded, or the specified entity tag may not match the part's entity tag.")
}

func errIsDirectory(key string) error {
	return s3err.New(s3err.ExistingObjectIsDirectory, "The key %q is a directory, so it cannot also be a file.", key)
}

func errParentIsFile(key string) error {
	return s3err.New(s3err.ObjectParentIsFile, "The key %q needs a directory where there is a file.", key)
}

// tooLarge translates the error of storing a record.
func tooLarge(err error) error {
	if errors.Is(err, client.ErrTooBig) {
		return s3err.New(s3err.MetadataTooLarge, "The headers and tags are too large to be stored.")
	}
	return err
}

// isAbsent reports whether an error means that a path leads to nothing.
func isAbsent(err error) bool {
	return errors.Is(err, client.ErrNotExist) || errors.Is(err, client.ErrNotDir) || errors.Is(err, client.ErrLoop)
}
