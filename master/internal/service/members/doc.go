// Package members decides how a machine obtains, renews and loses its certificate: join tokens,
// joining, renewal and expulsion. Package pki issues the certificates. It is implementation.
//
// A peer without a valid token causes no entry in the Raft log. The package has no locks and starts
// no goroutines.
package members
