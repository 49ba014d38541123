// Package gateway serves a cluster over HTTP through three front ends: pages for browsers
// (gateway/internal/web), WebHDFS (gateway/internal/webhdfs), and S3 (gateway/internal/s3), which
// has its own listener. A gateway is a client of the cluster, like a mount. It holds no essential
// state, so several can run behind one name (docs/design/gateway.md).
//
// This package authenticates each request and checks its origin; routes.go has the table. It does
// not authorize access to files: a front end calls the cluster as the user, with the key that the
// request presented, and the master checks each call against that key. The package records each
// request for the metrics and the access log (exchange.go).
//
// While no master confirms a key, the gateway refuses requests with that key and pauses its
// transfers. A browser that was signed in can still see the pages about the cluster
// (unconfirmed.go).
//
// Besides the goroutines of the HTTP servers, a Gateway runs up to four: one monitors the cluster
// for the pages, one asks the master every few seconds which keys in use have expired or been
// revoked, one samples the traffic rates, and one writes the access log.
//
// Lock order: credential.bearerMu, then credentialCache.mu.
package gateway
