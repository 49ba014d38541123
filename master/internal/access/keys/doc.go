// Package keys manages the keys, tokens and sign-in codes with which users authenticate at gateways
// (docs/design/gateway.md). It is implementation.
//
// A gateway verifies a secret once, and then names the key in each request. Package callauth
// applies the limits in the key's record to that request. The state holds only the hash of a
// secret. To verify an S3 signature, the leader derives the secret again (secrets.go).
//
// gateways.mu is a leaf. The caller owns the goroutine that runs Run.
package keys
