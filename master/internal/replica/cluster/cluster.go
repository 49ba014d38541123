// Package cluster tracks the chunkservers for the leader: their liveness, their free space and
// their serving leases. It is implementation.
//
// All of this is soft state. A new leader starts with the servers listed in the metadata and learns
// the rest from heartbeats. Nothing is kept per chunk, so memory is proportional to the number of
// servers.
//
// A State has no lock, clock or goroutine. Calls must not overlap, and the caller passes in the
// time, which must come from one monotonic clock (time.Now within one process).
//
// # Liveness
//
// A server is Live while it has a heartbeat stream and was heard within SilentAfter. When the
// stream breaks or falls silent it is Unknown, because either the process or the network may have
// failed. When the stream is broken and its address has refused a connection, it is Gone. After
// DeadAfter without a heartbeat it is Dead, whatever its state was, and repair replaces its
// replicas. Registering again makes it Live. A server that lists its disks gets longer (Listing).
//
// # Serving leases
//
// A chunkserver answers reads only during its serving lease. It measures the lease from before it
// sent the heartbeat, and this package measures it from the heartbeat's arrival, which is later.
// The chunkserver therefore always stops first, provided that the clock rates differ by no more
// than ClockMargin/ServingLease. The bookkeeping errs on the long side: every server is assumed to
// hold a lease from the previous leader, which may have run another release with longer leases.
// That assumption ends early when the server confirms that it gave up that lease (Switched).
//
// A refused connection proves that a process is dead only if nothing but its own host can refuse. A
// firewall or proxy between two hosts can refuse for a running server, which keeps serving reads.
// By default the leader therefore waits out the lease of a server on another host (Fence).
package cluster

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Fence selects when a chunkserver that left a configuration is considered unable to serve reads.
type Fence uint8

const (
	// FenceAuto is the default: FenceProcess for servers on the master's host, FenceLease for
	// others.
	FenceAuto Fence = iota
	// FenceProcess waits until the serving lease has expired or the process is known to be gone.
	FenceProcess
	// FenceLease always waits until the serving lease has expired.
	FenceLease
)

// Config configures a State. Zero fields take the default in brackets.
type Config struct {
	ServingLease time.Duration // [dfs.ServingLease] how long a heartbeat's reply lets a server answer reads
	ClockMargin  time.Duration // [ServingLease/20] added to leases at the leader, to allow for clock drift
	// FormerLease is the longest serving lease that a previous leader may have granted.
	// [dfs.LongestServingLease, or ServingLease if that is longer]
	FormerLease time.Duration
	// LeaderOverlap is how long a deposed leader may keep answering heartbeats after this one
	// started. It is Raft's leader lease timeout, rounded up. [1 s]
	LeaderOverlap time.Duration
	SilentAfter   time.Duration // [3 × ServingLease] silence after which a server is no longer Live
	DeadAfter     time.Duration // [60 s] silence after which a server is Dead
	Fence         Fence

	// Safe mode ends when SafeModeShare of the servers that ever registered have registered with
	// this leader, or SafeModeTimeout after its start, whichever is first. [2/3, 30 s]
	SafeModeShare   float64
	SafeModeTimeout time.Duration

	// MaxReports bounds the full chunk reports in progress. [16]
	MaxReports int
	// ReportTimeout is how long a requested report may go without progress. [2 min]
	ReportTimeout time.Duration
}

// withDefaults fills in the zero fields.
func (c Config) withDefaults() Config {
	c.ServingLease = cmp.Or(c.ServingLease, dfs.ServingLease)
	c.ClockMargin = cmp.Or(c.ClockMargin, c.ServingLease/20)
	c.FormerLease = cmp.Or(c.FormerLease, max(c.ServingLease, dfs.LongestServingLease))
	c.LeaderOverlap = cmp.Or(c.LeaderOverlap, time.Second)
	c.SilentAfter = cmp.Or(c.SilentAfter, 3*c.ServingLease)
	c.DeadAfter = cmp.Or(c.DeadAfter, time.Minute)
	c.SafeModeShare = cmp.Or(c.SafeModeShare, 2.0/3)
	c.SafeModeTimeout = cmp.Or(c.SafeModeTimeout, 30*time.Second)
	c.MaxReports = cmp.Or(c.MaxReports, 16)
	c.ReportTimeout = cmp.Or(c.ReportTimeout, 2*time.Minute)
	return c
}

// Speed is what a chunkserver has measured of a disk or of its link.
type Speed struct {
	Takes    time.Duration // for a small synced write, or for a MiB over the link; 0 if unknown
	Degraded bool          // neither the part's past nor its load explains that time
	Active   []dfs.ChunkID // if it is degraded: some of its chunks that clients are writing
}

// Disk is one disk of a chunkserver. Sizes are bytes.
type Disk struct {
	Dir       string
	Capacity  int64
	Free      int64 // excluding the reserve
	Used      int64 // by replicas
	Failed    bool
	Unmounted bool // Dir may be the bare mount point of an absent disk
	Speed

	ScrubOverdue bool
	// InodesPercent is the share of used inodes, or 0 if the blocks are scarcer.
	InodesPercent int32

	Volume dfs.Volume
	Fault  dfs.DiskFault
	Error  string // the cause of the fault, in words
}

// Hello is a chunkserver's registration.
type Hello struct {
	Server      dfs.ServerID
	Incarnation uint64 // chosen at random when the process starts
	Addr        string
	Local       bool // it runs on the master's host, and the master dials it locally
	Rack        string
	Class       string // empty for the default class
	Software    string
	MachineID   string // equal for running servers on one machine; empty if unknown
}

// Beat is the content of every heartbeat, including the one that registers.
type Beat struct {
	Disks           []Disk
	Directories     []dfs.Directory
	Link            Speed
	Budgets         int       // working devices with a budget of background work; 0 for release 0.5.0
	Chunks          int64     // replicas held
	WriteRate       float64   // bytes per second that it has lately stored for clients
	CertificateEnds time.Time // certificate expiry; zero if it has none or does not report it
}

// StreamID identifies one heartbeat stream within a State. Zero means no stream.
type StreamID uint64

// State is the leader's knowledge of the chunkservers.
type State struct {
	cfg        Config
	startedAt  time.Time
	servers    map[dfs.ServerID]*server
	streams    map[StreamID]*server
	lastStream StreamID
	known      int  // servers with counted set
	returned   int  // servers with counted and registered set
	switched   int  // servers with counted and switched set
	safeOver   bool // safe mode has ended, and never restarts

	touched   []dfs.ServerID // see TakeTouched
	slowLinks []dfs.ServerID // see Verdicts

	// asked holds the start time of each full report in progress, at most MaxReports.
	asked map[dfs.ServerID]time.Time
}

// server is one chunkserver. stream is 0 while it has no heartbeat stream.
type server struct {
	id          dfs.ServerID
	addr        string
	machine     string
	machineID   string // as in Hello
	local       bool
	rack        string
	class       string
	software    string
	refusal     string // see Refused
	incarnation uint64
	registered  bool // it has registered with this leader
	counted     bool // it was added by Known, and counts for safe mode
	moved       bool // it registered at another address than the one given to Known
	switched    bool // see Switched
	touched     bool // it is in State.touched
	draining    bool // see SetDraining
	stream      StreamID
	goneAt      time.Time // from the last ProcessGone; zero if a process has registered since
	dead        bool      // as of the last Tick
	heardAt     time.Time
	beat        Beat
	verdicts    map[part]verdict
	avoided     bool // see Server.Avoided

	suspectSince map[part]time.Time // the parts that are slow as of the last Tick, but have no verdict yet

	listingSince, listingUntil time.Time // see Listing; zero after a registration

	// leaseUntil is the end of the last serving lease that this leader granted, including the
	// margin.
	leaseUntil time.Time
	reportDue  bool      // a full chunk report is wanted
	reportLate bool      // the report in progress may predate the event that WantReport was called for
	reported   bool      // a complete report from this incarnation has arrived
	reportAt   time.Time // when the next periodic report is due
}

// New returns the state of a leader that started at now and knows no servers.
func New(cfg Config, now time.Time) *State {
	return &State{
		cfg:       cfg.withDefaults(),
		startedAt: now,
		servers:   make(map[dfs.ServerID]*server),
		streams:   make(map[StreamID]*server),
		asked:     make(map[dfs.ServerID]time.Time),
	}
}

// Configure replaces the configuration. A dead server stays dead until it is heard again, and safe
// mode does not restart.
func (s *State) Configure(cfg Config) {
	s.cfg = cfg.withDefaults()
	s.touchAll()
}

// Known adds a chunkserver from the metadata, which registered with an earlier leader. It does
// nothing if the server is already present.
func (s *State) Known(id dfs.ServerID, addr, rack, class string) {
	if s.servers[id] != nil {
		return
	}
	s.servers[id] = &server{id: id, addr: addr, machine: MachineOf(addr), rack: rack, class: class, counted: true, heardAt: s.startedAt}
	s.known++
	s.touch(s.servers[id])
}

// SetDraining records whether a server is being drained, and so gets no new replicas. Unknown
// servers are ignored.
func (s *State) SetDraining(id dfs.ServerID, draining bool) {
	if sv := s.servers[id]; sv != nil && sv.draining != draining {
		sv.draining = draining
		s.touch(sv)
	}
}

// Forget removes a dead server, as if it had never registered.
func (s *State) Forget(id dfs.ServerID) {
	sv := s.servers[id]
	if sv == nil {
		return
	}
	if sv.counted {
		s.known--
		if sv.registered {
			s.returned--
		}
		if sv.switched {
			s.switched--
		}
	}
	delete(s.streams, sv.stream)
	delete(s.asked, id)
	delete(s.servers, id)
	s.touch(sv)
}

// Register starts a heartbeat stream, which replaces any earlier stream of the server, and makes a
// full chunk report due (AskReport).
//
// Errors: ErrServerConflict if another process with this id has a stream and was heard within the
// serving lease; ErrInvalid if the id or the address is missing.
func (s *State) Register(h Hello, b Beat, now time.Time) (StreamID, error) {
	if h.Server == 0 || h.Addr == "" {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "register chunkserver %s at %q: an id and an address are required", h.Server, h.Addr)
	}
	sv := s.servers[h.Server]
	if sv == nil {
		sv = &server{id: h.Server}
		s.servers[h.Server] = sv
	}
	if sv.stream != 0 && sv.incarnation != h.Incarnation && now.Before(sv.heardAt.Add(s.cfg.ServingLease)) {
		return 0, dfserr.Errorf(dfserr.ErrServerConflict, "register chunkserver %s at %s: it is running at %s (was its data directory copied?)",
			h.Server, h.Addr, sv.addr)
	}
	delete(s.streams, sv.stream)
	s.touch(sv)
	if sv.counted && !sv.registered {
		s.returned++
	}
	sv.moved = sv.moved || sv.counted && sv.addr != h.Addr
	s.lastStream++
	sv.reported = sv.reported && sv.incarnation == h.Incarnation
	sv.machine, sv.machineID = s.machineFor(sv, h), h.MachineID
	sv.addr, sv.local, sv.rack, sv.class, sv.software, sv.incarnation = h.Addr, h.Local, h.Rack, h.Class, h.Software, h.Incarnation
	sv.registered, sv.goneAt, sv.dead, sv.refusal = true, time.Time{}, false, ""
	sv.listingSince, sv.listingUntil = time.Time{}, time.Time{}
	sv.stream = s.lastStream
	sv.heardAt, sv.beat = now, b
	sv.reportDue = true
	delete(s.asked, h.Server)
	s.streams[sv.stream] = sv
	return sv.stream, nil
}

// Refused records why a known server's release may not register, until the server does.
func (s *State) Refused(h Hello, why string) {
	if sv := s.servers[h.Server]; sv != nil && sv.stream == 0 && sv.refusal != why {
		sv.software, sv.refusal = h.Software, why
		s.touch(sv)
	}
}

// Heartbeat records a heartbeat after the first. It returns ErrUnavailable if the stream is no
// longer the server's current one; the caller must then close it without a reply.
func (s *State) Heartbeat(stream StreamID, b Beat, now time.Time) error {
	sv := s.streams[stream]
	if sv == nil {
		return dfserr.Errorf(dfserr.ErrUnavailable, "heartbeat on a replaced stream")
	}
	sv.heardAt, sv.beat, sv.dead = now, b, false
	s.touch(sv)
	return nil
}

// Grant returns the serving lease for the reply to the stream's last heartbeat. Call it before
// sending the reply, and only for a server that may serve reads. It returns zero, which must be
// sent as zero, if the stream is no longer the server's current one. A second reply to the same
// heartbeat does not extend the lease.
func (s *State) Grant(stream StreamID) time.Duration {
	sv := s.streams[stream]
	if sv == nil {
		return 0
	}
	sv.leaseUntil = latest(sv.leaseUntil, sv.heardAt.Add(s.cfg.ServingLease+s.cfg.ClockMargin))
	return s.cfg.ServingLease
}

// Switched records that the stream's server has given up any serving lease from earlier leaders,
// and reports whether the state changed. It ignores a server that has changed its address, because
// the old process may still serve at the old address.
func (s *State) Switched(stream StreamID) bool {
	sv := s.streams[stream]
	if sv == nil || sv.switched || sv.moved {
		return false
	}
	sv.switched = true
	if sv.counted {
		s.switched++
	}
	return true
}

// FormerFenceAt returns the time from which no server serves under an earlier leader's lease. It is
// in the past once every known server has switched.
func (s *State) FormerFenceAt() time.Time {
	if s.switched == s.known {
		return s.startedAt
	}
	return s.formerLeasesEnd()
}

func (s *State) formerLeasesEnd() time.Time {
	return s.startedAt.Add(s.cfg.LeaderOverlap + s.cfg.FormerLease + s.cfg.FormerLease/20)
}

// StreamBroken records the end of a stream. It ignores a stream that was replaced.
func (s *State) StreamBroken(stream StreamID) {
	sv := s.streams[stream]
	if sv == nil {
		return
	}
	delete(s.streams, stream)
	sv.stream = 0
	delete(s.asked, sv.id)
	s.touch(sv)
}

// ProcessGone records that the server's address refused a dial that began at dialedAt. It is
// ignored if the server has a stream or another incarnation. Before it dials, the caller must take
// the incarnation and the address from a single Lookup that found no stream.
func (s *State) ProcessGone(id dfs.ServerID, incarnation uint64, dialedAt time.Time) {
	if sv := s.servers[id]; sv != nil && sv.stream == 0 && sv.incarnation == incarnation {
		sv.goneAt = dialedAt
		s.touch(sv)
	}
}

// ReadFenceAt returns the time from which the server can no longer serve reads, given the leases
// granted so far. A time not after now means that it already cannot. Each Grant moves the time
// forward. An unknown server is assumed to hold a lease from the previous leader.
func (s *State) ReadFenceAt(id dfs.ServerID, now time.Time) time.Time {
	inherited := s.formerLeasesEnd()
	sv := s.servers[id]
	switch {
	case sv == nil:
		return inherited
	case s.trustsRefusal(sv) && !sv.goneAt.IsZero() && !sv.goneAt.Before(s.startedAt.Add(s.cfg.LeaderOverlap)):
		// During the overlap, a new process could have obtained a lease from the previous leader.
		return now
	case sv.switched:
		return sv.leaseUntil
	default:
		return latest(sv.leaseUntil, inherited)
	}
}

// trustsRefusal reports whether a refused connection proves that the server's process is gone.
func (s *State) trustsRefusal(sv *server) bool {
	return s.cfg.Fence == FenceProcess || s.cfg.Fence == FenceAuto && sv.local
}

// Tick updates the verdicts and returns the servers that have become dead since the last call, in
// order of id. It removes their streams as StreamBroken does; the caller must close them.
func (s *State) Tick(now time.Time) []dfs.ServerID {
	var dead []dfs.ServerID
	for id, sv := range s.servers {
		if sv.dead || now.Before(s.deadAt(sv)) {
			continue
		}
		sv.dead = true
		delete(s.streams, sv.stream)
		sv.stream = 0
		s.touch(sv)
		dead = append(dead, id)
	}
	slices.Sort(dead)
	s.judge(now)
	return dead
}

// Each server reports at least every reportEvery. Its id, which is random, shortens that by up to
// reportSpread, so that servers which have registered together do not report together.
const (
	reportEvery  = 24 * time.Hour
	reportSpread = 4 * time.Hour
)

// AskReport reports whether the next reply on the stream should request a full chunk report, and if
// so counts the report as in progress. At most MaxReports run at once, so that a restarted master
// is not flooded.
func (s *State) AskReport(stream StreamID, now time.Time) bool {
	sv := s.streams[stream]
	if sv == nil || !sv.reportDue && now.Before(sv.reportAt) {
		return false
	}
	if at, ok := s.asked[sv.id]; ok && now.Before(at.Add(s.cfg.ReportTimeout)) {
		return false
	}
	if len(s.asked) >= s.cfg.MaxReports {
		for id, at := range s.asked {
			if !now.Before(at.Add(s.cfg.ReportTimeout)) {
				delete(s.asked, id)
			}
		}
		if len(s.asked) >= s.cfg.MaxReports {
			return false
		}
	}
	s.asked[sv.id], sv.reportLate = now, false
	sv.reportDue, sv.reportAt = true, now.Add(reportEvery-time.Duration(uint64(sv.id)%uint64(reportSpread)))
	return true
}

// ReportProgressed restarts the timeout of a report in progress.
func (s *State) ReportProgressed(id dfs.ServerID, now time.Time) {
	if _, ok := s.asked[id]; ok {
		s.asked[id] = now
	}
}

// WantReport makes another full chunk report due. A report in progress does not satisfy it.
func (s *State) WantReport(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		_, sv.reportLate = s.asked[id]
		sv.reportDue = true
	}
}

// InvalidateReport marks the server as not having reported, and makes a report due.
func (s *State) InvalidateReport(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		sv.reportDue, sv.reported = true, false
		s.touch(sv)
	}
}

// ReportFailed records that a requested report did not complete, and makes it due again at once.
func (s *State) ReportFailed(id dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		sv.reportDue = true
		delete(s.asked, id)
	}
}

// Reported records that a full report from the given incarnation has completed.
func (s *State) Reported(id dfs.ServerID, incarnation uint64) {
	if sv := s.servers[id]; sv != nil && sv.incarnation == incarnation {
		sv.reportDue, sv.reported, sv.reportLate = sv.reportLate, true, false
		s.touch(sv)
		delete(s.asked, id)
	}
}

// latest returns the later instant.
func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}
