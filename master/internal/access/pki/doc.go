// Package pki is the cluster's certificate authority inside a master. It keeps the CA's key, issues
// certificates and permits, rejects expelled members, and encrypts Raft's connections. Package
// members decides who gets a certificate. It is implementation.
//
// A nil *Authority stands for a cluster without certificates.
//
// raftListener.mu is a leaf. The listener's Close joins its goroutines, and the caller of RenewLoop
// owns that one.
package pki
