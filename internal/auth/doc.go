// Package auth is how the processes of a cluster know one another: certificates that say who
// somebody is, tokens by which a newcomer gets one, what TLS needs of both, and who may call which
// method.
//
// # Certificates
//
// The cluster has a certificate authority of its own (CA), whose key only masters hold. A
// certificate names its holder by a URI, dfs://CLUSTER/ROLE/ID/ADMISSION (Identity), and those that
// serve also by a DNS name, "master" or "ID.chunkserver", which is what a dialler asks for. There
// is no host name and no address in it, so that machines can move. The subject names the member
// whose admission counts: the holder or, where a machine has let in one of its users, the machine.
//
// # Connections
//
// TLS 1.3, with certificates on both sides (Holder.Server, Holder.Client). Who dials turns away a
// server that is not the one asked for. The server's handshake turns nobody away: a newcomer has no
// certificate, and who may not call reads why in the answer (Guard).
//
// # Methods
//
// One table (methods.go) says which roles may call what. A server whose services have a method that
// is missing there does not start (Guard.Covers).
//
// # Tokens
//
// A token lets a newcomer check that it talks to the right cluster before it sends the secret in
// it: it has the hash of the CA's public key.
package auth
