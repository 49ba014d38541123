// Package backup keeps a master's state in a file of its own (docs/format/backup.md): Write makes
// one, Open proves one, Put gives one its name when it is whole and durable, and a Keeper makes one
// now and then and removes the oldest.
//
// What is in a state, and how a cluster goes on from one, is not known here: a state is the stream
// that package kv writes.
package backup
