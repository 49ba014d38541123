package chunkserver

import (
	"cmp"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
)

// Config describes a chunkserver process. Sizes are bytes.
type Config struct {
	// Disks are the data directories; at least one. They are formatted when they are empty.
	Disks []store.Disk
	// Listen is the address to serve on, host:port; port 0 draws one.
	Listen string
	// Advertise is the address that others are told; empty: the one listened on.
	Advertise string
	// Masters are addresses of masters; one is enough, because it names the others.
	Masters []string
	// Spare, if not nil, is a directory apart from the disks. It keeps a second copy of the
	// masters' addresses, so that a server with new disks finds them although the configured ones
	// are gone.
	Spare vfs.FS
	// Deployment is that of a relocated cluster; empty: the original one.
	Deployment dfs.Deployment
	// Network is what to listen and dial on; nil: TCP.
	Network rpc.Network
	// Identity encrypts connections and proves who this server is, under whose id its disks are
	// formatted; nil: connections are plain.
	Identity *auth.Holder
	// Insecure lets plain connections in besides, which may call everything.
	Insecure bool
	// LocalSocket is the path of the unix socket through which clients on this host, who may read
	// the disks anyway, get logs to read them themselves; empty: none. When it cannot be made, the
	// server says so in its log and goes on without.
	LocalSocket string
	// Rack names the failure domain; empty: the default rack.
	Rack string
	// Reserve is the room kept free on each disk; 0: a twentieth of it, at most 1 GiB; negative:
	// none.
	Reserve int64
	// MaxOpen bounds how many replicas' files are open at once; 0: the store's default.
	MaxOpen int
	// Software is the version shown in reports.
	Software string
	// Logger gets messages for the operator; nil: none.
	Logger hclog.Logger

	// PeerTimeout bounds one short call to another chunkserver. [5 s]
	PeerTimeout time.Duration
	// CopyTimeout bounds bringing one replica into step, which may copy a whole chunk. [60 s]
	CopyTimeout time.Duration
	// MasterTimeout bounds one call to the master. It must exceed the serving lease, for which the
	// master may have to wait before it grants a write lease. [15 s]
	MasterTimeout time.Duration
	// StallTimeout is how long a server that passes a mutation on no further may leave it
	// unacknowledged before it is given up; one that has it to pass on along a chain has half as
	// long again for each after it. [6 s]
	StallTimeout time.Duration
	// IdleRelease is how long a primary keeps its lease without use; 0: the lease's own duration.
	IdleRelease time.Duration
	// StreamWindow bounds the payload that one Write or Forward stream may have inside the server.
	// [64 MiB]
	StreamWindow int64
	// FrameMemory bounds what is being written inside the server, of all streams together: half of
	// it is for clients, the rest for what other chunkservers pass on. Streams share it evenly, and
	// wait when it is full. More only makes them wait longer under load. [64 MiB]
	FrameMemory int64
	// SpreadBelow is the payload of a mutation from which it goes along the chain of replicas;
	// smaller ones go from the primary to all the others at once. [64 KiB; negative: everything
	// goes along the chain]
	SpreadBelow int64
	// ChunkQueue bounds the payload that waits for one chunk while it is being prepared. It must be
	// less than what one stream may have inside the server, so that other chunks' frames get by. [8
	// MiB, which is what a client has under way for one chunk]
	ChunkQueue int64
	// MaxChunks is how many chunks the process keeps roles of before it forgets idle ones. [4096]
	MaxChunks int
	// MaxCopies is how many replicas are copied to this server at once on the master's order; the
	// master, which knows their sizes, keeps to fewer. [64]
	MaxCopies int
	// ScrubInterval is the time in which every replica is read and verified once. [7 days;
	// negative: never]
	ScrubInterval time.Duration
	// ScrubRate bounds scrubbing of each disk, in bytes per second. [32 MiB]
	ScrubRate int64
	// PackAfter is for how long nobody must have used the replicas of small files before they are
	// moved to a file that they share: for that long at least, and twice as long at most. PackLeast
	// is how many there must be on a disk. [10 minutes, 64; negative: never]
	PackAfter time.Duration
	PackLeast int
	// Faults, in tests, decides the fate of unary calls made by this server.
	Faults rpc.FaultFunc
	// Suspended, in tests, says for how long the machine has been suspended so far. Nil: the kernel
	// does.
	Suspended func() time.Duration
}

// DefaultPackAfter is the default of Config.PackAfter.
const DefaultPackAfter = 10 * time.Minute

// withDefaults fills in the zero fields.
func (c Config) withDefaults() Config {
	if c.Network == nil {
		c.Network = rpc.TCP()
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	c.PeerTimeout = cmp.Or(c.PeerTimeout, 5*time.Second)
	c.CopyTimeout = cmp.Or(c.CopyTimeout, time.Minute)
	c.MasterTimeout = cmp.Or(c.MasterTimeout, 15*time.Second)
	c.StallTimeout = cmp.Or(c.StallTimeout, 6*time.Second)
	c.StreamWindow = cmp.Or(c.StreamWindow, 64*dfs.MiB)
	c.FrameMemory = cmp.Or(c.FrameMemory, 64*dfs.MiB)
	c.SpreadBelow = cmp.Or(c.SpreadBelow, 64*dfs.KiB)
	c.ChunkQueue = cmp.Or(c.ChunkQueue, 8*dfs.MiB)
	c.MaxChunks = cmp.Or(c.MaxChunks, 4096)
	c.MaxCopies = cmp.Or(c.MaxCopies, 64)
	c.ScrubInterval = cmp.Or(c.ScrubInterval, 7*24*time.Hour)
	c.ScrubRate = cmp.Or(c.ScrubRate, 32*dfs.MiB)
	c.PackAfter = cmp.Or(c.PackAfter, DefaultPackAfter)
	return c
}

// Validate reports the first setting that cannot be used; the error wraps ErrInvalid and names it.
func (c Config) Validate() error {
	bad := func(format string, args ...any) error {
		return dfserr.Errorf(dfserr.ErrInvalid, "chunkserver: "+format, args...)
	}
	switch {
	case len(c.Disks) == 0:
		return bad("no disks given")
	case c.Listen == "":
		return bad("no listen address given")
	case len(c.Masters) == 0:
		return bad("no masters given")
	case c.StreamWindow != 0 && c.StreamWindow < dfs.FrameSize:
		return bad("stream window is %d bytes, a frame needs %d", c.StreamWindow, dfs.FrameSize)
	case c.FrameMemory != 0 && c.FrameMemory < 8*dfs.FrameSize:
		return bad("frame memory is %d bytes, at least %d are needed", c.FrameMemory, 8*dfs.FrameSize)
	case c.ChunkQueue != 0 && c.ChunkQueue < dfs.FrameSize:
		return bad("chunk queue is %d bytes, a frame needs %d", c.ChunkQueue, dfs.FrameSize)
	case c.MaxOpen < 0 || c.MaxChunks < 0 || c.MaxCopies < 0 || c.ScrubRate < 0:
		return bad("a limit is negative")
	case c.PeerTimeout < 0 || c.CopyTimeout < 0 || c.MasterTimeout < 0 || c.StallTimeout < 0 || c.IdleRelease < 0:
		return bad("a time limit is negative")
	}
	seen := make(map[string]bool)
	for _, d := range c.Disks {
		if d.FS == nil || d.Name == "" {
			return bad("a disk has no name or no file system")
		}
		if seen[d.Name] {
			return bad("disk %q is given twice", d.Name)
		}
		seen[d.Name] = true
	}
	for _, m := range c.Masters {
		if m == "" {
			return bad("a master's address is empty")
		}
	}
	return nil
}
