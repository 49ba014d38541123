// Package objects presents directories and files as S3's buckets and objects. It knows nothing of
// HTTP, XML or signatures. It is part of the gateway's implementation.
//
// A bucket is a directory or a link to one, and an object is a regular file. What S3 knows of an
// object beyond its bytes is in one extended attribute (record.go). One commit publishes the file,
// the attribute and any missing directories, so an object appears whole or not at all.
//
// The package keeps no state and starts no goroutines. Requests coordinate only through conditional
// commits, so any gateway can continue what another has begun (docs/design/s3-objects.md). Every
// call to the master has a short timeout, except those that finish a transfer. Errors are either an
// *s3err.Error or those of package client.
package objects
