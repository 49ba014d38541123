// Package join is the client side of dfs.v1.Members. It lets a machine or a user join a cluster
// with a token, stores the certificate in a file, and renews it before it expires. Package auth
// implements the certificates themselves.
//
// Only ServeLogins leaves goroutines running, and its stop function waits for them.
package join
