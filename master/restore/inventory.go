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

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// reconnectTime is how long a chunkserver takes at most to notice that it has lost its master and
	// to find this one. One that the backup does not know is not waited for longer.
	reconnectTime     = 6 * time.Second
	heartbeatInterval = 500 * time.Millisecond // of heartbeats
	remindEvery       = 15 * time.Second       // how often it is said who is missing
	maxText           = 1024
)

// Config configures a Stock. All fields but Without, Admissions and Rivals are required.
type Config struct {
	Cluster dfs.ClusterID
	Pool    *rpc.Pool
	Log     hclog.Logger
	Backup  fsm.Pairs
	// Index is that of the backup.
	Index dfs.Index
	// Without are chunkservers that are gone for good.
	Without []dfs.ServerID
	// CheckIdentity returns an error when the chunkserver that makes a call has proved to be another one
	// than it says.
	CheckIdentity func(ctx context.Context, id dfs.ServerID) error
	// Admissions is what chunkservers are told of whose certificates count.
	Admissions []*dfsv1.Admission
	// OtherMasters returns the addresses at which other masters of the cluster answer. Nil: none do.
	OtherMasters func(ctx context.Context) []string
}

// Inventory is what chunkservers have. Its methods are safe for concurrent use.
type Inventory struct {
	dfsv1.UnimplementedClusterServer
	cfg       Config
	nextInode dfs.InodeID
	nextChunk dfs.ChunkID
	inBackup  map[dfs.ServerID]bool      // that the backup has a record of, also of those who are not waited for
	diskIndex map[dfs.ServerID]dfs.Index // on their disks: by that they know which have missed something

	mu           sync.Mutex
	servers      map[dfs.ServerID]*server // guarded by mu: all that are waited for, or have come
	highestIndex dfs.Index                // guarded by mu: the greatest that any of them has been told by a master
	changed      chan struct{}            // guarded by mu: closed and replaced when something about them changes
}

// server is a chunkserver. Stock.mu guards it.
type server struct {
	fsm.Server
	incarnation uint64
	streams     int // that are open
	reported    bool
	chunks      []dfs.ChunkID // ascending
}

// New reads from the backup who is to be waited for. Errors wrap ErrFormat for a backup of a newer
// software, ErrCorrupt for a damaged one.
func New(cfg Config) (*Inventory, error) {
	s := &Inventory{cfg: cfg, inBackup: map[dfs.ServerID]bool{}, diskIndex: map[dfs.ServerID]dfs.Index{}, servers: map[dfs.ServerID]*server{}, changed: make(chan struct{})}
	nextInode, nextChunk, servers, err := fsm.BackupCounters(cfg.Backup)
	if err != nil {
		return nil, err
	}
	s.nextInode, s.nextChunk = nextInode, nextChunk
	for _, known := range servers {
		s.inBackup[known.ID], s.diskIndex[known.ID] = true, known.Noted
		if known.Addr != "" && !slices.Contains(cfg.Without, known.ID) { // without an address it was forgotten
			s.servers[known.ID] = &server{Server: known}
		}
	}
	return s, nil
}

// notifyLocked wakes who waits for a change.
func (s *Inventory) notifyLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// Heartbeat seats a chunkserver for as long as the stream lives, and asks for its list of replicas.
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
		reply := &dfsv1.HeartbeatReply{ClusterId: uint64(s.cfg.Cluster), Number: req.GetNumber(), ReportChunks: !reported, IntervalMs: heartbeatInterval.Milliseconds(), Admissions: s.cfg.Admissions}
		// Only a master can find out that nothing is missing after a loss of power.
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

// register notes a chunkserver, and those that it has been told of.
func (s *Inventory) register(req *dfsv1.HeartbeatRequest) (*server, error) {
	id := dfs.ServerID(req.GetServer())
	if c := dfs.ClusterID(req.GetClusterId()); c != 0 && c != s.cfg.Cluster {
		return nil, dfserr.Errorf(dfserr.ErrWrongCluster, "chunkserver %s at %s belongs to cluster %s, the backup is of %s", id, req.GetAddr(), c, s.cfg.Cluster)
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
			s.servers[other] = &server{Server: fsm.Server{ID: other, Addr: m.GetAddr(), Rack: m.GetRack()}}
		}
	}
	sv := s.servers[id]
	if sv == nil { // also one that was said to be gone
		sv = &server{}
		s.servers[id] = sv
	}
	if sv.incarnation != req.GetIncarnation() {
		s.cfg.Log.Info("chunkserver has come", "server", id.String(), "addr", req.GetAddr(), "in_backup", s.inBackup[id])
		sv.reported, sv.chunks = false, nil
	}
	sv.Server, sv.incarnation = fsm.Server{ID: id, Addr: req.GetAddr(), Rack: req.GetRack()}, req.GetIncarnation()
	sv.streams++
	s.highestIndex = max(s.highestIndex, dfs.Index(req.GetObeyed()))
	return sv, nil
}

// ReportChunks takes a chunkserver's list of replicas.
func (s *Inventory) ReportChunks(stream grpc.ClientStreamingServer[dfsv1.ChunkReport, dfsv1.ChunkReportReply]) error {
	var list []dfs.ChunkID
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
		for _, c := range msg.GetChunks() {
			if n := len(list); n > 0 && dfs.ChunkID(c) <= list[n-1] {
				return dfserr.Errorf(dfserr.ErrInvalid, "chunk report of server %s: chunk %s after %s", id, dfs.ChunkID(c), list[n-1])
			}
			list = append(list, dfs.ChunkID(c))
		}
	}
	if err := s.cfg.CheckIdentity(stream.Context(), id); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sv := s.servers[id]
	if sv == nil || sv.incarnation != incarnation {
		return dfserr.Errorf(dfserr.ErrUnavailable, "chunk report of server %s without a heartbeat stream", id)
	}
	sv.reported, sv.chunks = true, list
	s.cfg.Log.Info("chunkserver has listed its replicas", "server", id.String(), "chunks", len(list))
	s.notifyLocked()
	return stream.SendAndClose(&dfsv1.ChunkReportReply{})
}

// errRestoring has chunkservers come back with what only a master can do.
func errRestoring() error {
	return dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup")
}

// AcquireLease grants nothing.
func (s *Inventory) AcquireLease(context.Context, *dfsv1.AcquireLeaseRequest) (*dfsv1.AcquireLeaseReply, error) {
	return nil, errRestoring()
}

// ReplicaCopied takes no copies into account.
func (s *Inventory) ReplicaCopied(context.Context, *dfsv1.ReplicaCopiedRequest) (*dfsv1.ReplicaCopiedReply, error) {
	return nil, errRestoring()
}

// Missing says who is waited for, "" when all are there.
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

// remind logs what the restore waits for, and what to do if that does not come.
func (s *Inventory) remind(ctx context.Context, missing string) {
	if s.cfg.OtherMasters != nil {
		if others := s.cfg.OtherMasters(ctx); len(others) > 0 {
			s.cfg.Log.Warn("this master is being restored and waits for chunkservers, which may be with another master that runs. "+
				"A restore is for one master only: stop the others, and have them join again later", "missing", missing, "others", others)
			return
		}
	}
	s.cfg.Log.Warn("this master is being restored and waits for chunkservers: what they have may be newer than the backup. "+
		"If one is gone for good, stop this master and repeat 'dfs admin restore' with --without and its id", "missing", missing)
}

// await returns what all chunkservers have listed, when all are there.
func (s *Inventory) await(ctx context.Context) (*merge, error) {
	settled := time.NewTimer(reconnectTime)
	defer settled.Stop()
	tell := time.NewTicker(remindEvery)
	defer tell.Stop()
	for early := true; ; {
		s.mu.Lock()
		changed, missing := s.changed, s.missingLocked()
		if missing == "" && !early {
			lists := s.listsLocked()
			s.mu.Unlock()
			return lists, nil
		}
		s.mu.Unlock()
		select {
		case <-changed:
		case <-settled.C:
			early = false
		case <-tell.C:
			s.remind(ctx, missing)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
