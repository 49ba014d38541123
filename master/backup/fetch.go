package backup

import (
	"context"
	"errors"
	"io"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// findLeaderTimeout bounds the search for a leader.
	findLeaderTimeout = 30 * time.Second
	// refusedTimeout replaces it while connections are refused. It allows for a master's restart.
	refusedTimeout = 5 * time.Second
	// stallTimeout is how long a master may send nothing during a backup.
	stallTimeout = time.Minute
)

// Source takes backups from a running master.
type Source struct {
	pool   *rpc.Pool
	leader *resolver.Resolver
}

// From returns a Source that finds the leader through any of the given addresses. A nil network
// means TCP. The caller must close the Source.
func From(network rpc.Network, masters []string, o rpc.PoolOptions) *Source {
	pool := rpc.NewPool(network, o)
	return &Source{pool: pool, leader: resolver.New(resolver.Config{Seeds: masters, Pool: pool})}
}

// Close closes the connections.
func (s *Source) Close() { s.pool.Close() }

// Take writes a backup of the current state to w. After a failure the output is not a valid backup,
// which a restore detects. It returns the errors of w, or ErrUnavailable with a text that says what
// happened to the master.
func (s *Source) Take(ctx context.Context, w io.Writer) error {
	return s.ask(ctx, &dfsv1.BackupRequest{Compressed: true}, w)
}

// Stored notifies the master that the backup of an index has reached its destination, so that
// reports can show the age of the newest backup.
func (s *Source) Stored(ctx context.Context, index dfs.Index) error {
	return s.ask(ctx, &dfsv1.BackupRequest{Stored: uint64(index)}, io.Discard)
}

// Keep makes the leader write a backup into its own backup directory.
func (s *Source) Keep(ctx context.Context) error {
	return s.ask(ctx, &dfsv1.BackupRequest{Keep: true}, io.Discard)
}

// ask sends a request to the leader. It does not retry once it has written to w.
func (s *Source) ask(ctx context.Context, req *dfsv1.BackupRequest, w io.Writer) error {
	var pause resolver.Backoff
	for began := time.Now(); ; {
		var final error // ends the search
		err := s.leader.Try(ctx, func(search context.Context, addr string) error {
			// The resolver may abandon this master, but only until the backup has begun.
			attempt, cancel := context.WithCancel(ctx)
			defer cancel()
			keep := context.AfterFunc(search, cancel)
			defer keep()
			begun := false
			err := s.attempt(attempt, addr, req, w, func() { begun = true; keep() })
			switch {
			case !begun:
				return err
			case dfserr.ClassOf(err) == dfserr.Backoff || errors.Is(err, context.Canceled):
				final = dfserr.Errorf(dfserr.ErrUnavailable,
					"the master at %s stopped or became unreachable during the backup; start the backup again (%v)", addr, err)
			default:
				final = err
			}
			return nil
		})
		waited := time.Since(began)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			return final
		case dfserr.ClassOf(err) != dfserr.Backoff, waited > findLeaderTimeout, rpc.IsRefused(err) && waited > refusedTimeout:
			return err
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
}

// attempt makes a request at one master, and calls begin before it writes to w.
func (s *Source) attempt(ctx context.Context, addr string, req *dfsv1.BackupRequest, w io.Writer, begin func()) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	conn, err := s.pool.Get(addr)
	if err != nil {
		return err
	}
	watch := time.AfterFunc(stallTimeout, func() {
		cancel(dfserr.Errorf(dfserr.ErrUnavailable, "master %s has sent nothing for %v", addr, stallTimeout))
	})
	defer watch.Stop()
	stream, err := dfsv1.NewMasterClient(conn).Backup(ctx, req)
	for err == nil {
		watch.Reset(stallTimeout)
		var part *dfsv1.BackupReply
		if part, err = stream.Recv(); err == nil {
			watch.Stop() // a slow w is not a stalled master
			begin()
			_, err = w.Write(part.GetData())
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return err
}
