// Package method describes each RPC in one row of one table (table.go): who may call it, whether it
// changes or grows the metadata, which inodes it names, and how it appears in the audit log. The
// servers' guard, the client and the master's services all look there, so a new RPC needs its
// handler and a row. It is implementation and may change.
//
// A server does not start if one of its methods has no row (auth.Guard.Covers). The table never
// changes, and the package has no locks or goroutines.
package method
