package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// reconnectTime is the longest that a chunkserver takes to notice the loss of its master and
	// find this one. It is all the time that a chunkserver unknown to the backup gets.
	reconnectTime     = 6 * time.Second
	heartbeatInterval = 500 * time.Millisecond
	remindEvery       = 15 * time.Second // how often missing chunkservers are logged
	maxText           = 1024
)

// Config configures an Inventory. All fields but Without, Admissions and OtherMasters are required.
type Config struct {
	Cluster dfs.ClusterID
	Pool    *rpc.Pool
	Log     hclog.Logger
	Backup  rebuild.Pairs
	// Scratch holds the chunk reports and the result of the inventory.
	Scratch *Scratch
	// Index is the backup's index.
	Index dfs.Index
	// Without lists chunkservers that are permanently lost.
	Without []dfs.ServerID
	// CheckIdentity returns an error if the caller's certificate is not that of chunkserver id.
	CheckIdentity func(ctx context.Context, id dfs.ServerID) error
	// Admissions tells chunkservers which certificates are still valid.
	Admissions []*dfsv1.Admission
	// OtherMasters returns the addresses at which other masters of the cluster answer. It may be
	// nil.
	OtherMasters func(ctx context.Context) []string
}

// Inventory collects the chunkservers' replicas. Its methods are safe for concurrent use.
type Inventory struct {
	dfsv1.UnimplementedClusterServer
	cfg       Config
	nextInode dfs.InodeID
	nextChunk dfs.ChunkID
	inBackup  map[dfs.ServerID]bool      // all servers in the backup, including those that are not awaited
	diskIndex map[dfs.ServerID]dfs.Index // index recorded on each server's disks; a lower one marks a stale disk

	mu           sync.Mutex
	servers      map[dfs.ServerID]*server // guarded by mu: all that are awaited or have registered
	highestIndex dfs.Index                // guarded by mu: highest master index that any of them has seen
	changed      async.Broadcast          // guarded by mu: notified when servers changes
}

// server is a chunkserver. Inventory.mu guards it.
type server struct {
	rebuild.Server
	incarnation uint64
	streams     int // open heartbeat streams
	reported    bool
	noBatches   bool // it runs a release without StatReplicas
	chunks      chunkList
}

// New reads from the backup which chunkservers to wait for. Errors wrap ErrFormat for a backup of a
// newer release, and ErrCorrupt for a damaged one.
func New(cfg Config) (*Inventory, error) {
	s := &Inventory{
		cfg: cfg, inBackup: map[dfs.ServerID]bool{}, diskIndex: map[dfs.ServerID]dfs.Index{},
		servers: map[dfs.ServerID]*server{},
	}
	nextInode, nextChunk, servers, err := rebuild.BackupCounters(cfg.Backup, fsm.CheckKnownLevel)
	if err != nil {
		return nil, err
	}
	s.nextInode, s.nextChunk = nextInode, nextChunk
	for _, known := range servers {
		s.inBackup[known.ID], s.diskIndex[known.ID] = true, known.PersistedIndex
		if known.Addr != "" && !slices.Contains(cfg.Without, known.ID) { // a forgotten server has no address
			s.servers[known.ID] = &server{Server: known}
		}
	}
	return s, nil
}

// notifyLocked wakes the goroutines that wait on changed.
func (s *Inventory) notifyLocked() {
	s.changed.Notify()
}

// Heartbeat counts a chunkserver as present while the stream is open, and requests its chunk
// report.
func (s *Inventory) Heartbeat(stream grpc.BidiStreamingServer[dfsv1.HeartbeatRequest, dfsv1.HeartbeatReply]) error {
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	if err := s.cfg.CheckIdentity(stream.Context(), dfs.ServerID(req.GetServer())); err != nil {
		return err
	}
	sv, err := s.register(req)
	if err != nil {
		return err
	}
	noted := s.diskIndex[dfs.ServerID(req.GetServer())]
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		sv.streams--
		s.notifyLocked()
	}()
	for {
		s.mu.Lock()
		reported := sv.reported
		s.mu.Unlock()
		reply := &dfsv1.HeartbeatReply{
			ClusterId: uint64(s.cfg.Cluster), Number: req.GetNumber(),
			ReportChunks: !reported, IntervalMs: heartbeatInterval.Milliseconds(), Admissions: s.cfg.Admissions,
		}
		// Replicas stay unsynced: only a running master can verify them after a power loss.
		reply.Noted, reply.Short = uint64(noted), true
		if err := stream.Send(reply); err != nil {
			return err
		}
		if req, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// register records a chunkserver, and the other chunkservers that it knows from its last master.
func (s *Inventory) register(req *dfsv1.HeartbeatRequest) (*server, error) {
	id := dfs.ServerID(req.GetServer())
	if c := dfs.ClusterID(req.GetClusterId()); c != 0 && c != s.cfg.Cluster {
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster,
			"chunkserver %s at %s belongs to cluster %s, but the backup belongs to cluster %s", id, req.GetAddr(), c, s.cfg.Cluster)
	}
	if id == 0 || req.GetIncarnation() == 0 || req.GetAddr() == "" || len(req.GetAddr())+len(req.GetRack()) > maxText || len(req.GetMembers()) > 1<<16 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "register chunkserver %s at %.100q", id, req.GetAddr())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.notifyLocked()
	for _, m := range req.GetMembers() {
		other := dfs.ServerID(m.GetServer())
		if s.servers[other] == nil && !slices.Contains(s.cfg.Without, other) {
			s.servers[other] = &server{Server: rebuild.Server{ID: other, Addr: m.GetAddr(), Rack: m.GetRack()}}
		}
	}
	sv := s.servers[id]
	if sv == nil { // even one that Without lists as lost
		sv = &server{}
		s.servers[id] = sv
	}
	if sv.incarnation != req.GetIncarnation() {
		s.cfg.Log.Info("chunkserver registered for the inventory",
			"server", id.String(), "addr", req.GetAddr(), "in_backup", s.inBackup[id])
		sv.reported, sv.chunks = false, chunkList{}
	}
	sv.Server, sv.incarnation = rebuild.Server{ID: id, Addr: req.GetAddr(), Rack: req.GetRack()}, req.GetIncarnation()
	sv.streams++
	s.highestIndex = max(s.highestIndex, dfs.Index(req.GetObeyed()))
	return sv, nil
}

// ReportChunks receives a chunk report.
func (s *Inventory) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	var list chunkList
	var id dfs.ServerID
	var incarnation uint64
	for {
		msg, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		id, incarnation = dfs.ServerID(msg.GetServer()), msg.GetIncarnation()
		if err := s.cfg.CheckIdentity(stream.Context(), id); err != nil {
			return err
		}
		if err := list.add(s.cfg.Scratch, msg.GetChunks()); err != nil {
			s.cfg.Log.Warn("cannot store a chunk report; the chunkserver will send it again", "server", id.String(), "error", err)
			return dfserr.Errorf(err, "chunk report of server %s", id)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sv := s.servers[id]
	if sv == nil || sv.incarnation != incarnation {
		return dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
	}
	sv.reported, sv.chunks = true, list
	s.cfg.Log.Info("chunkserver listed its replicas", "server", id.String(), "chunks", list.count)
	s.notifyLocked()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

// errRestoring makes a chunkserver retry a call that only a running master can handle.
func errRestoring() error {
	return dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup")
}

// AcquireLease always fails with ErrSafeMode.
func (s *Inventory) AcquireLease(context.Context, *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	return nil, errRestoring()
}

// ReplicaCopied always fails with ErrSafeMode.
func (s *Inventory) ReplicaCopied(context.Context, *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	return nil, errRestoring()
}

// Missing lists the chunkservers that have yet to report, or returns "" if there are none.
func (s *Inventory) Missing() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.missingLocked()
}

func (s *Inventory) missingLocked() string {
	var names []string
	for _, sv := range s.servers {
		if sv.streams == 0 || !sv.reported {
			names = append(names, fmt.Sprintf("%s at %s", sv.ID, sv.Addr))
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// remind logs which chunkservers the restore waits for, and what to do if they do not return.
func (s *Inventory) remind(ctx context.Context, missing string) {
	if s.cfg.OtherMasters != nil {
		if others := s.cfg.OtherMasters(ctx); len(others) > 0 {
			s.cfg.Log.Warn("restore is waiting for chunkservers, which may be connected to another running master; "+
				"restore only one master: stop the others and join them again later", "missing", missing, "others", others)
			return
		}
	}
	s.cfg.Log.Warn("restore is waiting for chunkservers, whose replicas may be newer than the backup; "+
		"if one is permanently lost, stop this master and run 'dfs admin restore' again with --without and its id", "missing", missing)
}

// await waits until all chunkservers have reported, and returns their reports and the highest
// master index that any of them has seen.
func (s *Inventory) await(ctx context.Context) (lists map[dfs.ServerID]chunkList, highestIndex dfs.Index, err error) {
	settled := time.NewTimer(reconnectTime)
	defer settled.Stop()
	tell := time.NewTicker(remindEvery)
	defer tell.Stop()
	for early := true; ; {
		s.mu.Lock()
		changed, missing := s.changed.Next(), s.missingLocked()
		if missing == "" && !early {
			lists, highestIndex = map[dfs.ServerID]chunkList{}, s.highestIndex
			for id, sv := range s.servers {
				lists[id] = sv.chunks
			}
			s.mu.Unlock()
			return lists, highestIndex, nil
		}
		s.mu.Unlock()
		select {
		case <-changed:
		case <-settled.C:
			early = false
		case <-tell.C:
			s.remind(ctx, missing)
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
	}
}
