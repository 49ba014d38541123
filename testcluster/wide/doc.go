// Package wide has only tests. They measure in virtual time how much of a cluster's many disks one
// stream gets, and what that costs other clients. docs/design/wide-streams.md has the design.
package wide
