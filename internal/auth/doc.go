// Package auth authenticates the processes of a cluster to each other. It has the certificates that
// identify members, the tokens with which new machines obtain one, the TLS configurations, and the
// table of which role may call which method. It is implementation and may change.
//
// # Certificates
//
// The cluster has its own certificate authority (CA), whose key only masters hold. A certificate
// names its holder by a URI, dfs://CLUSTER/ROLE/ID/ADMISSION (Identity). A server's certificate
// also has a DNS name, "master" or "ID.chunkserver", which the dialing side verifies. Certificates
// contain no host name or address, so that machines can move. The subject names the admitted
// member: the holder itself or, if a machine obtained the certificate for a user, that machine.
//
// # Connections
//
// Connections use TLS 1.3 with certificates on both sides (Holder.Server, Holder.Client). The
// dialing side rejects any server but the one it asked for. The server's handshake rejects no peer,
// because a joining machine has no certificate yet. Guard checks each call instead, and its error
// tells the peer why the call was refused.
//
// Without TLS, the kernel names the user of a connection (Guard.GreetPlain).
//
// # Methods
//
// The table of package method lists the roles that may call each method. A server does not start if
// one of its methods is missing from the table (Guard.Covers).
//
// # Tokens
//
// A token contains the hash of the CA's public key, so a joining machine can verify that it has
// reached the right cluster before it sends the token's secret.
//
// # Locks and goroutines
//
// Guard.mu is the only lock. Guard.Expel holds it while it closes connections. The package starts
// no goroutines.
package auth
