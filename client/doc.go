// Package client is the SDK. It presents a cluster as a file system, with an API modelled on
// package os. [Dial] returns a [Client], whose methods take absolute paths of any bytes but NUL.
// Open, Create and OpenFile return a [File], which is an io.Reader, io.ReaderAt, io.Writer,
// io.WriterAt, io.Seeker, io.ReaderFrom and io.WriterTo. [Client.FS] returns an fs.FS view.
//
// # Where to look
//
//   - Most programs need only [Client] and [File], whose comments list their calls by task.
//   - [Admin] manages the cluster, quotas, storage policies, snapshot schedules and expiry rules.
//   - [AccessKeys] manages a user's keys for S3, WebHDFS and the web UI.
//   - [Inodes], [LowLevelFile] and [Gateway] are for servers that are built on this package, such
//     as the mount.
//   - [Patcher] copies single inodes exactly between clusters, as "dfs mirror" does.
//
// # Contexts and timeouts
//
// Methods that can block take a context, except where an interface of io or io/fs fixes the
// signature. Those methods of a File run under the File's context, which is context.Background
// unless [File.WithContext] has set another. Whatever the context, an operation retries transient
// failures (a restarting master or chunkserver, an expired lease, safe mode) for at most
// Config.OpTimeout. If no master can be reached, the error is ErrUnavailable and lists the
// addresses tried.
//
// # Errors
//
// Methods on paths and files return an *fs.PathError that wraps one of this package's errors, such
// as ErrNotEmpty. errors.Is matches both that error and its errno, here syscall.ENOTEMPTY.
// os.IsNotExist, os.IsExist, os.IsPermission and os.IsTimeout also work.
//
// Write errors are sticky: the failed call returns the error, and so does every later write, Sync
// and Close of the same open file, through any view of it. The exceptions are errors that changed
// nothing, such as bad arguments, and the end of the caller's own context. After ErrQuota from an
// unbuffered write, the file can still be overwritten, truncated and synced, and only Close repeats
// the error.
//
// # Durability when a call returns
//
//   - Changes of names and attributes are committed by a quorum of masters.
//   - After Write, WriteAt, ReadFrom, Append and AppendRecord, the data is in the memory of every
//     replica of the chunk's configuration. A large buffer is sent as pipelined frames of 1 MiB,
//     and the call returns when all are acknowledged.
//   - BufferedWriter.Write and ReadFrom guarantee nothing until Flush, Sync or Close. They are the
//     fast way to write a stream, and "dfs put" uses them.
//   - After Sync, everything that was acknowledged before, to any client, is on stable storage on
//     every replica, and so is the length.
//   - Close guarantees the same as Write, and records the length and the modification time.
//
// # Consistency of reads
//
// Attributes come from the leader on every call. ReadAt returns data at least as new as the last
// write acknowledged before it began. Two things may be stale, by at most Config.LocationTTL: Read
// and WriteTo may use bytes that were read ahead or came with Open, and any read may miss a
// truncation by another client. Changes through the same File are always visible.
//
// # Coordination between programs
//
//   - [Client.PutFile] makes a file appear complete or not at all. [Client.CreateUnnamedFile] and
//     [Batch.Publish] are its two steps.
//   - [Client.Commit] changes names and small files atomically, under conditions. [Client.Update]
//     derives the conditions from a function's reads, and retries it until they hold.
//   - [Client.Lock] prevents other clients from writing a file. [File.Lock] is advisory.
//   - [File.AppendRecord] appends a record exactly once, even with concurrent appenders.
//   - [Client.Watch] reports changes in a directory.
//   - [Client.As] lets a server act for many users in one session.
//
// The examples directory builds a lock, a counter, a queue and a transaction from these.
//
// # Snapshots
//
// [Client.CreateSnapshot] takes a snapshot of a directory, and [Admin.ScheduleSnapshots] has the
// leader take them. All calls that read work on the paths DIR/.snapshot/NAME/…, and all changes
// there fail with ErrReadOnly. [Client.DiffSnapshots] compares two snapshots. [Client.Restore] and
// [Client.Undelete] bring files and trees back. The errors of the calls that manage snapshots keep
// the leader's explanation, so test them with errors.Is, and not with os.IsNotExist and the like.
//
// # Sessions
//
// The first operation that changes or opens something opens a session, which a keep-alive stream
// renews. Every change carries the session and a sequence number, under which the masters store the
// reply, so a retry after a lost reply takes effect only once. At most 512 changes are
// outstanding; further ones wait.
//
// If the client is disconnected for longer than the session's lifetime, the session expires, and
// the next operation opens a new one. An operation whose outcome is then unknown returns
// ErrUnknownSession. Open files stay usable, with two exceptions. A file whose last name was
// removed meanwhile may be gone (ErrStaleInode). A file on which the client held locks cannot be
// written or locked (ErrLocksLost) until it is closed, because other clients may hold the locks by
// now.
//
// # Concurrency
//
// Client and File are safe for concurrent use. Calls that use a File's position (Read, Write, Seek)
// are serialised. ReadAt, WriteAt, Append and AppendRecord run concurrently. Client.Close stops the
// client's background goroutines, and waits for them.
package client

// The lock order of this package and its subpackages is as follows. A lock may be taken while the
// less indented ones above it are held.
//
//	file.posMu
//	  BufferedWriter.mu
//	    inode.grow in package files
//	      the locks under which package masters makes RPCs; none below is held across an RPC
//	        masters.Conn.mu, inode.mu in package files
//	          chunkio.Writer.mu
//	            pending.Log.mu
//	              masters.Permits.mu
//	                metacache.Tree.mu     also under the locks of package ahead
//	                  masters.Handles.mu
//	          ahead.Contents.mu           also under ahead.Neighbours.mu
//
// All other locks are leaves.
