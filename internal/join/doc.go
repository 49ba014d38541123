// Package join is the newcomer's side of dfs.v1.Members: how a machine or a person becomes a member
// of a cluster by a token, keeps the certificate in a file, and renews it in time. Package auth has
// the certificates themselves.
package join
