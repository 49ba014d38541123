package admin

import (
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/term"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a Service needs besides its term. All fields are required.
type Config struct {
	Replicas  *replicas.Replicas
	DataDir   *datadir.Dir
	Meter     *meter.Meter
	IsOpen    func(dfs.InodeID) bool
	Writers   func(dfs.InodeID) int // counts the handles that may write a file
	Snapshots func(*fsm.View) (*dfsv1.SnapshotReport, error)
	Mirrors   func(*fsm.View) (*dfsv1.MirrorReport, error)
	Expiry    func(*fsm.View) (*dfsv1.ExpiryReport, error)
	Policies  func(*fsm.View) (*dfsv1.PolicyReport, error)
	Losses    func() (int64, error) // counts the files that have lost writes
	Defaults  settings.Values       // of the settings that have not been set
	Software  string                // the version that backups name
	// CheckBackupDir, if not nil, can refuse the directory of the periodic backups.
	CheckBackupDir func(dir string) error
	// AccessFailure says what is wrong with the access record, or returns "".
	AccessFailure func() string
	// RefusedClients names the clients that were recently refused for their release.
	RefusedClients func() []string
	// Clocks reports on the time, for deletions at an age.
	Clocks func(age time.Duration) *dfsv1.ClockReport
}

// Service answers the calls of administrators during one term. It is safe for concurrent use.
type Service struct {
	*term.Term
	cfg Config

	settingsMu sync.Mutex // serializes changes of settings; held across proposals
	backupMu   sync.Mutex // serializes the backups into backup_dir; held while one is written

	plainBackups atomic.Int64 // the unencrypted backups in backup_dir when it was last listed
}

// New returns the service for a term.
func New(t *term.Term, cfg Config) *Service { return &Service{Term: t, cfg: cfg} }
