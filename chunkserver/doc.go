// Package chunkserver implements the server that stores replicas of chunks. It orders writes and
// forwards them along chains, serves reads from any replica, reports to the leading master, and
// copies replicas when the master orders it. Package chunkserver/store owns the on-disk format, and
// the master decides where replicas are placed.
//
// # Roles
//
// A replica has one role in the configuration for which it was last prepared:
//
//   - none: the server has no state for the chunk, after a start or a long idle time.
//   - reader: the replica had caught up in this configuration earlier, and serves reads until a
//     primary prepares it (idle.go).
//   - secondary: a primary has prepared the replica (Prepare). Once its log has caught up, it
//     accepts mutations from its predecessor (secondary.go).
//   - primary, activating: the server holds the write lease and is making the replicas equal
//     (activate.go).
//   - primary, active: the server orders mutations (primary.go).
//
// A primary picks a random activation number each time it prepares its replicas. Mutations and
// acknowledgements carry this number with the version. A delayed frame from an earlier activation
// of the same version, whether by this process or a dead one, can therefore neither enter a log nor
// count as an acknowledgement.
//
// Activation adopts the longest log: the one whose last mutation has the highest version, then the
// highest seq. That log contains every acknowledged mutation. Any further mutations in it were
// never acknowledged, and may stay, unless an earlier activation has left them out.
//
// Large mutations travel along the chain. The primary sends small ones to all secondaries at once
// (chain.go). The data of a large one may travel ahead of it, in pieces (pieces.go, relay.go).
//
// # Read consistency
//
// A replica serves reads only within a serving period: an unbroken sequence of serving leases from
// one heartbeat stream. In each period it must first confirm, by a call to the master that starts
// in that period, that its configuration is the committed one. When the master removes a replica
// from a configuration, it ends that server's period before the new configuration can acknowledge a
// write. A period ends when the lease expires, the heartbeat stream breaks, or the master grants no
// lease. The server counts a lease from before it sent the request, minus a margin, on a clock that
// keeps running while the machine is suspended.
//
// A read fetches the bytes first, and then checks whether they depend on mutations that are not
// known to be committed. It waits for those to commit, for which a secondary asks the primary
// (CRAQ, Terrace and Freedman 2009 §3). It answers only if the log was not rolled back meanwhile.
//
// # Snapshots
//
// A snapshot is a Raft index, and its state of a chunk is the result of the mutations with a lower
// version. A primary orders no mutation under a read-only lease (readonly.go), which lets the
// master put a new version and a pin between a snapshot and the next mutation. Each replica logs
// the pins when it adopts the version, and the store keeps their states.
//
// # Erasure coding
//
// A coded chunk has no replicas and no roles. Its fragments are logs under the id of its stripe,
// which package fragments makes and reads. Their servers answer reads under the chunk's id, from a
// view of the coded configuration (coded.go). The master orders all conversions (convert.go).
//
// # Goroutines and lock order
//
// A goroutine must hold chunk.token to change the chunk's log. The holder may wait for a disk and,
// during activation, for peers. Mutexes protect all other state and are held briefly. The order is:
//
//	chunk.token
//	  chunkTable.mu
//	    chunk.mu
//	      downstreams.mu, downstream.mu, writeStream.mu, forwardStream.mu, memory.mu,
//	      serving.mu, members.mu, heartbeatState.mu, recentLookups.mu, readSlots.mu (none inside another)
//
// No goroutine waits for a disk or sends a message while it holds a mutex.
//
// An incoming frame joins its chunk's queue, and the goroutine that gets the token drains the
// queue. The stream's own goroutine handles small frames; a new goroutine handles large frames and
// other slow work, and takes over a stream that a disk blocks (streamreader.go).
//
// Each Write stream has a goroutine that sends acknowledgements. Each downstream (a Forward stream
// to a successor) has a sender and a receiver. Background goroutines run heartbeats, housekeeping,
// store maintenance and the scrubber. Server.Close joins all of them.
//
// # Failures
//
// The primary reports a replica that is unreachable, returns an error or stalls to the master, and
// then activates the configuration that the master returns. Calls between servers have deadlines
// and are not retried here, except that activation restarts, a bounded number of times, with each
// new configuration. Clients retry whole requests with the same request ids.
//
// A replica on a hung disk reports itself, in any role (hung.go).
package chunkserver
