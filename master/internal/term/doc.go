// Package term has what every service needs of one term of the leader: reading the state, proposing
// commands, the cluster's time, and goroutines that end with the term. It is implementation.
//
// Only Propose changes the metadata. A reply to a client is built from Read, which is linearizable;
// View serves decisions that a later command or barrier confirms. Both Read and Propose record in
// the call's Deps what its reply depends on, so that package meta can hold the reply until no cache
// contradicts it.
//
// Term.mu, Timekeeper.mu and Deps.mu are leaves, and Clock.mu comes before Timekeeper.mu.
// Close joins the goroutines that Go has started.
package term
