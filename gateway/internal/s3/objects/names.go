package objects

import (
	"net/netip"
	"strings"

	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/dfs"
)

// maxKeyBytes is S3's limit on the length of a new key. Longer paths that other clients have
// created can still be read and deleted.
const maxKeyBytes = 1024

// reservedPrefix begins the names of the directories that hold multipart uploads.
const reservedPrefix = dfs.UploadsPrefix

const lowerAlphanumeric = "abcdefghijklmnopqrstuvwxyz0123456789"

// IsBucketName reports whether a directory of this name can be used as a bucket. It follows S3's
// earlier rules, which also allow capitals and underscores.
func IsBucketName(name string) bool {
	_, notAddress := netip.ParseAddr(name)
	return name != "" && len(name) <= dfs.NameMax && name[0] != '.' && notAddress != nil &&
		strings.Trim(name, lowerAlphanumeric+"ABCDEFGHIJKLMNOPQRSTUVWXYZ._-") == ""
}

// isNewBucketName reports whether a name also follows S3's rules for new buckets.
func isNewBucketName(name string) bool {
	return len(name) >= 3 && len(name) <= 63 && strings.Trim(name, lowerAlphanumeric+".-") == "" &&
		strings.Trim(name, ".-") == name && !strings.Contains(name, "..") && !strings.Contains(name, ".-") && !strings.Contains(name, "-.")
}

// CheckKey returns an error unless a key is the path of a file below its bucket, or that of a
// directory followed by a slash. It never normalizes a key, because two keys would then share a
// file.
func CheckKey(key string) error {
	for name := range strings.SplitSeq(strings.TrimSuffix(key, "/"), "/") {
		switch {
		case name == "" || name == "." || name == "..":
			return s3err.New(s3err.InvalidArgument, `A key is the path of a file, so it cannot have an empty component, "." or "..".`)
		case len(name) > dfs.NameMax:
			return s3err.New(s3err.KeyTooLong, "Your key is too long. A component between slashes can have at most %d bytes.", dfs.NameMax)
		case strings.Contains(name, "\x00"):
			return s3err.New(s3err.InvalidArgument, "A key is the path of a file, so it cannot contain a NUL byte.")
		case strings.HasPrefix(name, reservedPrefix):
			return s3err.New(s3err.InvalidArgument, "Names that begin with %s are reserved for multipart uploads.", reservedPrefix)
		}
	}
	return nil
}

// checkNewKey is CheckKey for an object that is about to be created.
func checkNewKey(key string) error {
	if len(key) > maxKeyBytes {
		return s3err.New(s3err.KeyTooLong, "Your key is too long.")
	}
	return CheckKey(key)
}

// isDirKey reports whether a key stands for a directory.
func isDirKey(key string) bool { return strings.HasSuffix(key, "/") }

// parentKey returns the key of the directory that contains a key. That of the bucket is empty.
func parentKey(key string) string {
	return key[:strings.LastIndexByte(strings.TrimSuffix(key, "/"), '/')+1]
}

// ancestorKeys returns the keys of the directories in a key or prefix, beginning with the bucket.
func ancestorKeys(key string) []string {
	keys := []string{""}
	for i := range len(key) {
		if key[i] == '/' {
			keys = append(keys, key[:i+1])
		}
	}
	return keys
}
