// Package patching has only tests. They run client.Patcher between two clusters in virtual time,
// compare each copy with its source, and count what crosses the link.
package patching
