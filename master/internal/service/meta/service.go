package meta

import (
	"context"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/intents"
	"dfs/master/internal/access/audit"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/clientstate/lockwait"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/minrelease"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/service/gc"
	"dfs/master/internal/term"
)

// Config is what a Service needs besides its term. Only Audit and Recalled may be zero.
type Config struct {
	Replicas *replicas.Replicas
	// ReplicationChanged is told of each file with chunks whose replication a client has set.
	ReplicationChanged func(dfs.InodeID)
	Sessions           *session.Table // its callback must call HandlesGone
	Authorizer         *callauth.Authorizer
	Releases           *minrelease.Clients
	Intents            *intents.Log
	Audit              *audit.Log
	SessionTTL         time.Duration
	Recalled           dfs.Index // from ReadRecallHint
}

// Service answers the file system's calls during one term. It is safe for concurrent use.
type Service struct {
	*term.Term
	replicas           *replicas.Replicas
	replicationChanged func(dfs.InodeID)
	sessions           *session.Table
	authz              *callauth.Authorizer
	releases           *minrelease.Clients
	intents            *intents.Log
	audit              *audit.Log // nil if none is configured
	gc                 *gc.Collector
	sessionTTL         time.Duration

	locks            *lockwait.Queues
	openTails        openTails
	ends             fileEnds
	watchers         watchers
	fates            tailFates
	flushers         flushers
	seeds            seeds
	refusingContents atomic.Int64 // see RefuseContents
	formerRecalledAt dfs.Index    // the index in recalledFile when the term began
	truncations      []dfs.Index  // those unfinished when the term began
	beganNs          int64        // when the term began
	endedUnheard     atomic.Bool  // a session may have ended without announcing its handles
}

// New returns the service for a term that begins at the state v.
func New(t *term.Term, cfg Config, v *fsm.View) (*Service, error) {
	s := &Service{
		Term: t, replicationChanged: cfg.ReplicationChanged, releases: cfg.Releases,
		replicas: cfg.Replicas, sessions: cfg.Sessions, authz: cfg.Authorizer, intents: cfg.Intents, audit: cfg.Audit,
		gc: gc.New(t, cfg.Sessions), sessionTTL: cfg.SessionTTL, formerRecalledAt: cfg.Recalled, beganNs: t.Now().UnixNano(),
	}
	s.locks = lockwait.NewQueues(s.readLocks)
	s.replicas.Unsynced.Connect(unsyncedFiles{s})
	s.gc.Wake() // earlier terms may have left orphans
	return s, v.Truncations(func(index dfs.Index, inode dfs.InodeID) bool {
		s.Coherence.Changed(coherence.Change{Index: index, Truncated: inode}, time.Now())
		s.truncations = append(s.truncations, index)
		return true
	})
}

// Start starts the background loops, which end with the term.
func (s *Service) Start() {
	for _, loop := range []func(context.Context){
		s.waitOutOldLeases, s.recordRecalledLoop, s.waitOutOldTruncations,
		s.sessionLoop, s.lockLoop, s.finalizeLoop, s.gc.Run, s.intentsLoop, s.seedsLoop, s.countNames,
	} {
		s.Go(loop)
	}
}
