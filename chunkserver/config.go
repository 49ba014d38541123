package chunkserver

import (
	"cmp"
	"slices"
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
	// Disks are the data directories; at least one is required. The server formats empty ones.
	Disks []store.Disk
	// OpenDisk, if not nil, opens those of Disks that have only a name. Start calls it in parallel,
	// and goes on without a disk for which it hangs or returns ErrDiskFailed.
	OpenDisk func(name string) (store.Disk, error)
	// Listen is the address to serve on, as host:port. Port 0 picks a free port.
	Listen string
	// Advertise is the address that clients and peers use; empty: the listen address.
	Advertise string
	// Masters are addresses of masters; one is enough, because it names the others.
	Masters []string
	// Spare, if not nil, is a directory outside the disks that keeps a second copy of the masters'
	// addresses. With it, a server whose disks were replaced finds the masters even if the
	// configured addresses are gone.
	Spare vfs.FS
	// Directories describe the server's other directories for `dfs admin disks`.
	Directories []dfs.Directory
	// Deployment identifies a relocated cluster; empty: the original deployment.
	Deployment dfs.Deployment
	// Network is what to listen and dial on; nil: TCP.
	Network rpc.Network
	// Identity encrypts connections and authenticates this server. The disks are formatted with its
	// id. If it is nil, connections are unencrypted.
	Identity *auth.Holder
	// Insecure also accepts unencrypted connections, as a cluster without certificates does.
	Insecure bool
	// LocalSocket is the path of the unix socket that passes log descriptors to local readers,
	// which must have read access to the disks anyway; empty: none. If the server cannot create the
	// socket, it logs a warning and runs without it.
	LocalSocket string
	// Rack names the failure domain; empty: the default rack.
	Rack string
	// Machine is equal for the running servers of one machine, such as its boot id; empty: only the
	// advertised host tells machines apart.
	Machine string
	// Class is the name by which storage policies select this server, such as "ssd"; empty: the
	// default class.
	Class string
	// Reserve is the space to keep free on each disk; 0: a twentieth of the disk, at most 1 GiB;
	// negative: none.
	Reserve int64
	// MaxOpen bounds how many replicas' files are open at once; 0: the store's default.
	MaxOpen int
	// Memory is how much the server may use, including its page cache. It bounds prefetches and the
	// backlog of writes; 0: the store's default.
	Memory int64
	// Software is the version shown in reports.
	Software string
	// Logger gets messages for the operator; nil: none.
	Logger hclog.Logger

	// DisksReturned, if not nil, gets the names of the disks that hung during Start once they
	// answer again. It is called every few seconds while no other disk hangs. Only a new Server
	// uses those disks. The function must not wait for Close.
	DisksReturned func(names []string)
	// LateDisks, if not nil, returns the disks that were missing during Start and are mounted now.
	// They count as returned too. The function must not block.
	LateDisks func() []string
	// PeerTimeout bounds one short call to another chunkserver. [5 s]
	PeerTimeout time.Duration
	// CopyTimeout bounds the catch-up of one replica, which may copy a whole log. It starts again
	// if at least 32 MiB were copied within it. [60 s]
	CopyTimeout time.Duration
	// MasterTimeout bounds one call to the master. It must exceed the serving lease, for which the
	// master may have to wait before it grants a write lease. [15 s]
	MasterTimeout time.Duration
	// StallTimeout is how long the last server of a chain may leave a mutation unacknowledged
	// before it counts as failed. An earlier server gets 50% more for each server after it. A
	// server that still answers pings gets several times as long, also to open its log. [6 s]
	StallTimeout time.Duration
	// IdleRelease is how long a primary keeps its lease without use; 0: the lease's own duration.
	IdleRelease time.Duration
	// StreamWindow bounds the payload that the server buffers for one Write or Forward stream. [64
	// MiB]
	StreamWindow int64
	// FrameMemory bounds the payload that the server buffers for all streams: half for clients, and
	// half for frames that other chunkservers forward. Streams share it evenly and block when it is
	// full. A higher limit only increases latency under load. Data that is relayed ahead of its
	// mutation may take another eighth. [64 MiB]
	FrameMemory int64
	// SpreadBelow is the fan-out threshold. The primary sends smaller mutations directly to all
	// secondaries, and others along the chain. [64 KiB; negative: always use the chain]
	SpreadBelow int64
	// PieceSize is the size of the pieces in which clients send a large mutation that they wait
	// for, so that its hops overlap. [128 KiB; negative: the server accepts only whole frames]
	PieceSize int64
	// ChunkQueue bounds the payload that is queued for one chunk during its activation. It must be
	// less than a stream's share of memory, so that frames for other chunks can pass. [8 MiB, which
	// is what a client has in flight for one chunk, except on a wide stream]
	ChunkQueue int64
	// MaxChunks is how many chunks the server tracks in memory before it evicts idle ones. [4096]
	MaxChunks int
	// MaxCopies bounds the concurrent copies to this server that the master orders. The master,
	// which knows their sizes, uses a lower limit. [64]
	MaxCopies int
	// DataConns is the number of connections for file data to each other chunkserver. [1]
	DataConns int
	// ScrubInterval is the time in which every replica is read and verified once. [7 days;
	// negative: never]
	ScrubInterval time.Duration
	// ScrubRate bounds scrubbing of each disk, in bytes per second. [32 MiB]
	ScrubRate int64
	// PackAfter is how long a small replica must be idle before it moves into a pack, a file that
	// many replicas share. It moves after one to two such intervals. PackLeast is how many idle
	// replicas a disk needs for a pack. [10 minutes, 64; negative: never]
	PackAfter time.Duration
	PackLeast int
	// Faults lets tests inject faults into the unary calls that this server makes.
	Faults rpc.FaultFunc
	// Suspended lets tests supply the total time for which the machine has been suspended. If it is
	// nil, the kernel's clock supplies it.
	Suspended func() time.Duration
	// Clock lets tests replace the date and time that the server reports to the leader.
	Clock func() time.Time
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
	c.PieceSize = cmp.Or(c.PieceSize, 128*dfs.KiB)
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
		return bad("no disks are configured")
	case c.Listen == "":
		return bad("no listen address is configured")
	case len(c.Masters) == 0:
		return bad("no masters are configured")
	case c.StreamWindow != 0 && c.StreamWindow < dfs.FrameSize:
		return bad("stream window is %d bytes, a frame needs %d", c.StreamWindow, dfs.FrameSize)
	case c.FrameMemory != 0 && c.FrameMemory < 8*dfs.FrameSize:
		return bad("frame memory is %d bytes, at least %d are needed", c.FrameMemory, 8*dfs.FrameSize)
	case c.ChunkQueue != 0 && c.ChunkQueue < dfs.FrameSize:
		return bad("chunk queue is %d bytes, a frame needs %d", c.ChunkQueue, dfs.FrameSize)
	case c.MaxOpen < 0 || c.Memory < 0 || c.MaxChunks < 0 || c.MaxCopies < 0 || c.ScrubRate < 0:
		return bad("a limit is negative")
	case c.PeerTimeout < 0 || c.CopyTimeout < 0 || c.MasterTimeout < 0 || c.StallTimeout < 0 || c.IdleRelease < 0:
		return bad("a timeout is negative")
	}
	if _, err := dfs.ParseClass(c.Class); err != nil {
		return bad("%v", err)
	}
	seen := make(map[string]bool)
	for _, d := range c.Disks {
		if d.FS == nil && c.OpenDisk == nil || d.Name == "" {
			return bad("a disk has no name or no file system")
		}
		if seen[d.Name] {
			return bad("disk %q is listed twice", d.Name)
		}
		seen[d.Name] = true
	}
	if slices.Contains(c.Masters, "") {
		return bad("a master's address is empty")
	}
	return nil
}
