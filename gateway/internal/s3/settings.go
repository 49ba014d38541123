package s3

import (
	"encoding/xml"
	"net/http"

	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// Tools read a bucket's settings before they use it, and expect Amazon's answer for a bucket that
// has none. Requests that would change such a setting get status 501.

// settingOperations returns the rows of the routing table for the settings that no bucket has.
func settingOperations() (rows []operation) {
	add := func(name, method, selector string, serve func(*Request) error) {
		rows = append(rows, operation{name: name, method: method, level: onBucket, selector: selector, serve: inBucket(func(q *Request, b objects.Bucket) error {
			if err := b.CheckAccess(q.r.Context()); err != nil {
				return err
			}
			return serve(q)
		})})
	}
	for _, s := range []struct {
		selector, get, remove string
		code                  s3err.Code
	}{
		{"policy", "GetBucketPolicy", "DeleteBucketPolicy", s3err.NoSuchBucketPolicy},
		{"policyStatus", "GetBucketPolicyStatus", "", s3err.NoSuchBucketPolicy},
		{"encryption", "GetBucketEncryption", "DeleteBucketEncryption", s3err.NoEncryptionConfiguration},
		{"website", "GetBucketWebsite", "DeleteBucketWebsite", s3err.NoSuchWebsiteConfiguration},
		{"replication", "GetBucketReplication", "DeleteBucketReplication", s3err.NoReplicationConfiguration},
		{"cors", "GetBucketCors", "", s3err.NoSuchCORSConfiguration}, // A DELETE could not end the gateway's own rules.
		{"object-lock", "GetObjectLockConfiguration", "", s3err.NoObjectLockConfiguration},
		{"publicAccessBlock", "GetPublicAccessBlock", "", s3err.NoSuchPublicAccessBlockConfiguration},
		{"ownershipControls", "GetBucketOwnershipControls", "", s3err.NoOwnershipControls},
	} {
		add(s.get, http.MethodGet, s.selector, func(*Request) error { return s3err.New(s.code, "The bucket has no %s configuration.", s.selector) })
		if s.remove != "" {
			add(s.remove, http.MethodDelete, s.selector, func(q *Request) error { return q.noContent(nil) })
		}
	}
	for _, s := range []struct{ selector, get, element, payer string }{
		{"versioning", "GetBucketVersioning", "VersioningConfiguration", ""},
		{"logging", "GetBucketLogging", "BucketLoggingStatus", ""},
		{"notification", "GetBucketNotificationConfiguration", "NotificationConfiguration", ""},
		{"accelerate", "GetBucketAccelerateConfiguration", "AccelerateConfiguration", ""},
		{"requestPayment", "GetBucketRequestPayment", "RequestPaymentConfiguration", "BucketOwner"},
	} {
		add(s.get, http.MethodGet, s.selector, func(q *Request) error {
			return q.writeXML(struct {
				XMLName xml.Name
				Payer   string `xml:",omitempty"`
			}{elementName(s.element), s.payer})
		})
	}
	return rows
}
