// Package gateway serves a cluster over HTTP: pages for browsers (gateway/web), and WebHDFS
// (gateway/webhdfs). It is a client of the cluster, as a mount is, and keeps nothing that matters,
// so that several can stand behind one name (docs/adr/0054-gateway.md).
//
// This package finds out who makes a request, and whether it may come from where it does; routes.go
// has the table. It decides nothing about files: a door asks the cluster as the user, by the key
// that was shown, and the master holds each call to that key. It records each request for the
// metrics and the access log (exchange.go); one goroutine samples the rates, and one writes the
// log.
//
// A Gateway has two more goroutines besides those of connections: one watches the cluster for the
// pages, and one asks every few seconds which of the keys in use have ended. While no master
// confirms a key, requests by it are refused, and its transfers pause. A browser that was signed in
// keeps the pages about the cluster (unconfirmed.go).
package gateway
