package auth

import (
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"strings"
)

// The keyed hashes of AWS Signature Versions 4 and 2, which the master and the gateway share.
// Package gateway/internal/s3/signature builds the strings to sign.

// AWSSigningKey derives the Version 4 key for a scope, such as 20260131/us-east-1/s3/aws4_request.
// The key does not reveal the secret.
func AWSSigningKey(secret, scope string) []byte {
	key := []byte("AWS4" + secret)
	for part := range strings.SplitSeq(scope, "/") {
		key = AWSSignV4(key, part)
	}
	return key
}

// AWSSignV4 returns the Version 4 signature of a string.
func AWSSignV4(signingKey []byte, stringToSign string) []byte {
	h := hmac.New(sha256.New, signingKey)
	h.Write([]byte(stringToSign))
	return h.Sum(nil)
}

// AWSSignV2 returns the Version 2 signature of a string.
func AWSSignV2(secret, stringToSign string) []byte {
	h := hmac.New(sha1.New, []byte(secret))
	h.Write([]byte(stringToSign))
	return h.Sum(nil)
}
