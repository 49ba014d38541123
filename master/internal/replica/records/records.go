// Package records reads chunk records for replica management: one at a time, or page by page for
// all chunks or those of some servers. It also builds the server index that the latter needs.
//
// Reads come from the applied state, which has everything that this term has acknowledged. Only
// Store.Read confirms the leadership first. A walk takes a new view for each page, so its records
// are not from one moment, and a caller that changes a chunk must read the record again under the
// chunk's lock.
//
// The package has no lock. Store.Maintain waits for the goroutines that it starts.
package records

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/fleet"
	dfsv1 "dfs/proto/dfs/v1"
)

// Metadata gives access to the replicated state.
type Metadata interface {
	// View returns the applied state. On a leader it includes everything that the leader has
	// acknowledged.
	View() (*fsm.View, error)
	// Propose commits a command and returns its result. A refused command returns its own error.
	// After any other error the command may or may not be applied.
	Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error)
	// ReadBarrier waits until a View reflects everything that any master acknowledged before the
	// call.
	ReadBarrier(ctx context.Context) (dfs.Index, error)
	// AwaitCheck returns nil once a check of the state's hash that began after the call has passed.
	AwaitCheck(ctx context.Context) error
}

// Store reads the chunk records of one term. It is safe for concurrent use.
type Store struct {
	meta  Metadata
	fleet *fleet.Fleet
	log   hclog.Logger

	Indexing atomic.Bool // BuildIndex has not ended
}

// New returns the Store of a term that begins with the state v.
func New(meta Metadata, v *fsm.View, f *fleet.Fleet, log hclog.Logger) (*Store, error) {
	st := &Store{meta: meta, fleet: f, log: log}
	incomplete, err := lacksIndex(v)
	st.Indexing.Store(incomplete)
	return st, err
}

// Read returns the state after a read barrier. The view must be closed.
func (st *Store) Read(ctx context.Context) (*fsm.View, error) {
	if _, err := st.meta.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	return st.meta.View()
}

// Index returns the index of the last applied command.
func (st *Store) Index() (dfs.Index, error) {
	v, err := st.meta.View()
	if err != nil {
		return 0, err
	}
	defer v.Close()
	return v.Index(), nil
}

// HasApplied reports whether the command at an index has been applied.
func (st *Store) HasApplied(index dfs.Index) bool {
	at, err := st.Index()
	return err == nil && at >= index
}

// Chunk reads a chunk's record from the applied state, or returns ErrNotExist.
func (st *Store) Chunk(id dfs.ChunkID) (chunks.Record, error) {
	v, err := st.meta.View()
	if err != nil {
		return chunks.Record{}, err
	}
	defer v.Close()
	r, ok, err := v.Chunk(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}

// Owned is Chunk for a caller that works on a live file. For it, a chunk that only
// snapshots need does not exist.
func (st *Store) Owned(id dfs.ChunkID) (chunks.Record, error) {
	r, err := st.Chunk(id)
	if err == nil && r.Inode == 0 {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}

// HasReplica reports whether a chunk's record can be read and lists the server.
func (st *Store) HasReplica(id dfs.ChunkID, server dfs.ServerID) bool {
	r, err := st.Chunk(id)
	return err == nil && slices.Contains(r.Replicas, server)
}

// IsGone reports whether an error means that the chunk no longer exists.
func IsGone(err error) bool { return errors.Is(err, dfserr.ErrNotExist) }

// UpToDate reports whether a server's replica is a member that is not joining, and so by the record
// has all acknowledged writes.
func UpToDate(s dfs.ServerID, r *chunks.Record) bool {
	return slices.Contains(r.Replicas, s) && !slices.Contains(r.Joining, s)
}

// UpToDateFirst orders the servers of the configuration that follows r so that the primary is up to
// date.
func UpToDateFirst(replicas []dfs.ServerID, r *chunks.Record) []dfs.ServerID {
	return Preferring(replicas, func(s dfs.ServerID) bool { return UpToDate(s, r) })
}

// Preferring returns a list with the preferred elements first, and otherwise in the same order. A
// primary that is preferred thus stays primary.
func Preferring[T any](list []T, preferred func(T) bool) []T {
	var first, rest []T
	for _, e := range list {
		if preferred(e) {
			first = append(first, e)
		} else {
			rest = append(rest, e)
		}
	}
	return append(first, rest...)
}

// commitTimeout bounds the wait of Commit.
const commitTimeout = 30 * time.Second

// Commit proposes a command and waits for the result even if ctx ends, for a caller that must make
// the soft state match the metadata.
func (st *Store) Commit(ctx context.Context, cmd *dfsv1.Command) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commitTimeout)
	defer cancel()
	_, err := st.meta.Propose(ctx, cmd)
	return err
}

// Barrier commits a command that changes nothing. Once it returns nil, every command that this
// leader has proposed earlier is applied or will never be.
func (st *Store) Barrier(ctx context.Context) error {
	_, err := st.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_GarbageDone{GarbageDone: &dfsv1.GarbageDoneCommand{}}})
	return err
}

// Decide proposes a command, and returns once the applied state shows its outcome, or the term has
// ended. After an error other than a refusal, the command may have been applied.
func (st *Store) Decide(term context.Context, cmd *dfsv1.Command) error {
	res, err := st.meta.Propose(term, cmd)
	if res != nil || errors.Is(err, dfserr.ErrNoSpace) { // a master with a full disk appends nothing
		return err
	}
	for st.Barrier(term) != nil && async.Sleep(term, barrierRetryDelay) == nil {
	}
	return err
}

const barrierRetryDelay = 100 * time.Millisecond

// CommitActivated commits that all replicas of the chunk's configuration are up to date.
func (st *Store) CommitActivated(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	_, err := st.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{
		Chunk:         uint64(id),
		InStepVersion: uint64(r.Version),
	}}})
	return err
}

// MarkBorn commits that a chunk has had replicas, so that no primary creates an empty one again.
func (st *Store) MarkBorn(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	if r.Born {
		return nil
	}
	_, err := st.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: uint64(id), Born: true}}})
	return err
}

// Config converts a chunk's record to a configuration for a client or a chunkserver.
func (st *Store) Config(id dfs.ChunkID, r *chunks.Record) *dfsv1.ChunkConfig {
	c := fsm.ConfigOf(id, r)
	st.fleet.Fill(c)
	return c
}

// Server returns a chunkserver's record, or nil.
func (st *Store) Server(id dfs.ServerID) (*dfsv1.ServerRecord, error) {
	v, err := st.meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	return v.Server(id)
}

// WasOnlyLate reports whether the last thing that happened to a server's disks was an absence or a
// return. That makes a disk stale, although it has lost nothing.
func WasOnlyLate(s *dfsv1.ServerRecord) bool { return s.GetAbsentSince() > s.GetDisksChangedAt() }
