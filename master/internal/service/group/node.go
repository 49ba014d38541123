package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/term"
	"dfs/master/kv"
	"dfs/master/raftlog"
)

// Config is what a Node needs of its process. Only Authority, RaftListen, Seeds and Deployment may
// be zero.
type Config struct {
	Log       hclog.Logger
	Dir       *datadir.Dir
	DB        *kv.DB
	FSM       *fsm.FSM
	Space     *kv.Space
	Pool      *rpc.Pool
	Authority *pki.Authority // nil if connections are unencrypted

	Addr               string   // of the listener for clients
	Listen, RaftListen string   // as configured
	Seeds              []string // the configured addresses of other masters
	Deployment         dfs.Deployment
	Software           string
	BootID             string // as in master.Config
	Clock              func() time.Time
	Directories        []dfs.Directory

	AuditLog func() string   // returns "on", "off" or "failing"
	Leads    func() bool     // reports whether this master serves a term
	Fail     func(err error) // stops the process

	LiveServers func() int // counts the chunkservers that send this master heartbeats
}

// Node is one master's place in the group, for as long as its process runs.
type Node struct {
	Config
	// Clocks has the cluster's time, while Config.Clock has that of the machine.
	Clocks *term.Timekeeper

	ctx  context.Context // ends with the process
	raft *raftlog.Node   // set by Attach

	moves    moves
	survey   survey
	ownAddrs ownAddresses
	book     atomic.Pointer[addressBook]
}

// NewNode returns a node that lives until ctx ends. Until Attach, only CheckRefused, LoadDowntime
// and the methods that Raft itself needs may be called: RaftCandidates, RaftAddr and RecordedIndex.
func NewNode(ctx context.Context, cfg Config) *Node {
	n := &Node{Config: cfg, Clocks: term.NewTimekeeper(cfg.Clock), ctx: ctx}
	n.survey.voters, n.survey.pingedAt = standings{}, map[dfs.ServerID]time.Time{}
	n.book.Store(readAddressBook(cfg.Dir.Path(), cfg.Deployment))
	return n
}

// Attach gives the node its Raft log.
func (n *Node) Attach(raft *raftlog.Node) { n.raft = raft }

// PublicAddr returns this master's recorded address or, if that has no host, its listener's.
func (n *Node) PublicAddr() string {
	if known := n.Addresses()[n.Dir.Identity.Node].GetAddr(); !Hostless(known) {
		return known
	}
	return n.Addr
}

// Elected records that this master has won an election. An error means that it may be a clone, and
// must stop.
func (n *Node) Elected() error {
	if !n.moves.welcome.Load() && !n.atRecordedAddress() && !n.IsSingleMaster() { // the only voter elects itself
		return dfserr.Errorf(dfserr.ErrServerConflict,
			"this master is the only voter and has a new address, so it may be a clone. %s", relocateAdvice)
	}
	n.moves.welcome.Store(true)
	n.moves.setLeaderKnown(true)
	return nil
}

// PrepareTerm commits what a new leader changes before it serves: the apply level, outdated
// addresses and the masters' records. It then checks the level again, because the records that it
// has removed, such as those in a restored backup, may have held it down.
func (n *Node) PrepareTerm(ctx context.Context) error {
	for _, step := range []func(context.Context) error{n.compareClock, n.ensureLevel, n.forgetOldAddresses, n.ensureRecord, n.ensureLevel} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Leader manages the group during one term.
type Leader struct {
	*term.Term
	self          *Node
	endIntents    func(context.Context) error
	lock          chan struct{} // the group lock (lockGroup); held across proposals
	announcements sync.Map      // by master id: the last one
}

// Lead returns the group's manager for a term. It calls endIntents before another master gets a
// vote.
func (n *Node) Lead(t *term.Term, endIntents func(context.Context) error) (*Leader, error) {
	l := &Leader{Term: t, self: n, endIntents: endIntents, lock: make(chan struct{}, 1)}
	if err := l.expectClocks(); err != nil {
		return nil, err
	}
	_, err := l.refreshMasters() // the first replies name the masters too
	return l, err
}
