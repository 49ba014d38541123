package master

import (
	"cmp"
	"errors"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/agekey"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/service/group"
	"dfs/master/settings"
)

// Config configures a master. Dir and Listen are required; a zero in any other field means the
// default in brackets.
type Config struct {
	// Dir is the data directory. It is created when it does not exist.
	Dir string
	// Existing forbids creating a new cluster. An empty Dir is then treated as an unmounted disk.
	Existing bool
	// LogFS, if not nil, holds the Raft log instead of Dir. Tests use it to simulate crashes.
	LogFS vfs.FS
	// PartialScans makes repair use the server index however few chunks there are, as it otherwise
	// does only in large clusters. Tests use it.
	PartialScans bool
	// MinCodedBytes, if not 0, replaces 1 MiB as the least length of a chunk that is erasure-coded.
	// Tests use it.
	MinCodedBytes int64
	// FullCopyBytes, if not 0, replaces 16 MiB as the size from which a copy takes a whole slot.
	// Tests use it.
	FullCopyBytes int64
	// uploadSearchEvery is how often the leader searches for abandoned uploads. Tests set it. [6 h]
	uploadSearchEvery time.Duration
	// Listen is the address ("host:port"; port 0 picks one) that clients and chunkservers dial.
	Listen string
	// RaftListen is the address that other masters dial. [Listen's host and the previous port; at
	// first 7401, or a free port if connections are unencrypted or Listen has port 0]
	RaftListen string
	// Masters are the addresses of other masters, for a master that joins a group. [none]
	Masters []string
	// Deployment names a relocated cluster. All its servers must use the same one. [the original]
	Deployment dfs.Deployment
	// Network makes connections. [TCP]
	Network rpc.Network
	// KeyDir holds the key of the cluster's CA. If it is set, connections are encrypted and the
	// addresses need not be loopback ones. [none: connections are unencrypted]
	KeyDir string
	// Insecure also accepts unencrypted connections, as a cluster without certificates does.
	Insecure bool

	// AuditLog is a file that gets a line for each namespace call (docs/design/security.md). The
	// master does not start if it cannot open the file. [none]
	AuditLog string
	// Directories describe the master's directories for `dfs admin disks`. [none]
	Directories []dfs.Directory
	// CheckBackupDir returns an error if the directory of KeepBackups may not be used now, as when
	// its disk is absent. It may block. [no check]
	CheckBackupDir func(dir string) error

	// ClusterID is the cluster that the data must belong to, or the id for a new cluster. [any, or
	// a random one]
	ClusterID dfs.ClusterID
	// UID and GID own the root directory of a new cluster.
	UID, GID uint32

	// Values are the cluster's settings unless they have been set explicitly. A zero field means
	// the default. [settings.Default]
	settings.Values
	// Configured lists the settings in this process's configuration. Each one that has changed
	// since the last start is set as if by an administrator.
	Configured []conf.Given

	// SessionTTL is how long a session lives after its last keep-alive message. [30 s]
	SessionTTL time.Duration
	// WriteLease is how long a chunk's primary may order writes without renewal. [30 s]
	WriteLease time.Duration
	// ServingLease is how long a chunkserver may serve reads after its last heartbeat.
	// [dfs.ServingLease]
	ServingLease time.Duration
	// HeartbeatInterval is how often chunkservers are to send heartbeats. [ServingLease/4]
	HeartbeatInterval time.Duration
	// Heartbeat is how long a follower waits to hear from the leader before it starts an election.
	// [300 ms]
	Heartbeat time.Duration

	// MinFree is the free space of Dir's disk, in bytes, below which only reads and deletions are
	// accepted. [512 MiB]
	MinFree int64
	// Ballast is the size in bytes of a file in Dir that an operator may delete on a full disk;
	// negative: none. [64 MiB]
	Ballast int64
	// DiskUsage replaces the query for the usage of Dir's disk, in tests.
	DiskUsage func() (capacity, free int64, err error)
	// CacheBytes bounds the metadata caches together. [128 MiB]
	CacheBytes int64
	// HeapBytes is the heap size that the limits on clients are chosen for (see LimitsFor).
	// [512 MiB]
	HeapBytes int64

	// Clock replaces the machine's date and time, in tests.
	Clock func() time.Time
	// Faults injects faults into calls to chunkservers, in tests.
	Faults rpc.FaultFunc
	// Software is the version shown to others.
	Software string
	// BootID is that of the machine's kernel. Chunkservers that report it share the master's clock;
	// empty: only their addresses tell.
	BootID string
	// Logger receives messages. [none]
	Logger hclog.Logger
}

// Validate checks the configuration. Errors wrap ErrInvalid and name the field.
func (c *Config) Validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, dfserr.Errorf(dfserr.ErrInvalid, format, args...))
	}
	if c.Dir == "" {
		bad("master: no data directory")
	}
	if _, _, err := net.SplitHostPort(c.Listen); err != nil {
		bad("master: listen address %q: expected HOST:PORT", c.Listen)
	}
	if c.RaftListen != "" {
		if _, _, err := net.SplitHostPort(c.RaftListen); err != nil {
			bad("master: raft listen address %q: expected HOST:PORT", c.RaftListen)
		}
	}
	for _, k := range conf.Keys(&c.Values) {
		switch want, err := k.Check(); {
		case k.Value.IsZero():
		case err != nil:
			errs = append(errs, err)
		case want != "":
			bad("master: %s is %s: expected %s", k.Name, k.Text(), want)
		}
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"session_ttl", c.SessionTTL},
		{"write_lease", c.WriteLease},
		{"serving_lease", c.ServingLease},
		{"heartbeat_interval", c.HeartbeatInterval},
	} {
		if d.value < 0 {
			bad("master: %s %v is negative", d.name, d.value)
		}
	}
	if c.HeartbeatInterval > 0 && c.HeartbeatInterval*2 > cmp.Or(c.ServingLease, dfs.ServingLease) {
		bad("master: heartbeat_interval %v must be at most half of the serving lease", c.HeartbeatInterval)
	}
	if c.MinFree < 0 || c.CacheBytes < 0 || c.HeapBytes < 0 {
		bad("master: min_free and cache sizes must not be negative")
	}
	return errors.Join(errs...)
}

// withDefaults fills in the zero fields.
func (c Config) withDefaults() Config {
	c.Values = c.Values.OrDefault()
	for _, g := range c.Configured {
		if g.Name == "backup_recipients" { // a group ignores other configured settings, but that would expose the backups
			c.BackupRecipients = agekey.Recipients(g.Value)
		}
	}
	c.SessionTTL = cmp.Or(c.SessionTTL, 30*time.Second)
	c.WriteLease = cmp.Or(c.WriteLease, 30*time.Second)
	c.ServingLease = cmp.Or(c.ServingLease, dfs.ServingLease)
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, c.ServingLease/4)
	c.CacheBytes = cmp.Or(c.CacheBytes, 128*dfs.MiB)
	c.uploadSearchEvery = cmp.Or(c.uploadSearchEvery, 6*time.Hour)
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Network == nil {
		c.Network = rpc.TCP()
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	return c
}

// Limits bounds what the leader keeps in memory for its clients.
type Limits struct {
	Leases      int // cache leases of all clients together
	Delegations int // of all clients together
	Sessions    int // of one login
}

// LimitsFor returns the limits for a heap of the given size. Leases and delegations can fill about
// a quarter of it. A heap below 512 MiB gets the limits of that size.
func LimitsFor(heapBytes int64) Limits {
	return Limits{
		Leases:      max(coherence.DefaultLeases, int(heapBytes/dfs.KiB)),
		Delegations: max(coherence.DefaultDelegations, int(heapBytes/(8*dfs.KiB))),
		Sessions:    max(session.DefaultMemberSessions, int(heapBytes/(128*dfs.KiB))),
	}
}

// RaftPort is the default port for Raft traffic of masters that other machines can join.
const RaftPort = group.DefaultPort
