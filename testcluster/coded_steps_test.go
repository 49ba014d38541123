package testcluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// These tests stop each conversion at each of its steps, and let something happen there.

// conversionStep is a moment at which a conversion waits for calls.
type conversionStep struct {
	name   string
	method string // of the calls that are held
	after  string // if not empty, they are held only after a call of this method
	// With one, only one call is held, and the others end. With answer, that call is carried out,
	// and its answer is held.
	one, answer bool
}

// conversion is a way in which a chunk changes its form or its servers.
type conversion struct {
	name    string
	isCoded bool // the chunk is coded before
	steps   []conversionStep
	// begin starts the conversion. The function that it returns waits for its end.
	begin func(s *stepCase) (end func())
}

func conversions() []conversion {
	const build, decode, fence = "BuildFragment", "DecodeChunk", "DeleteReplicas"
	rebuildSteps := []conversionStep{
		{name: "before the fragment", method: build},
		{name: "before the second commit", method: build, one: true, answer: true},
		{name: "after the second commit", method: "Stat", after: build},
	}
	return []conversion{
		{name: "encode", begin: (*stepCase).beginEncode, steps: []conversionStep{
			{name: "after the first commit", method: "Activate"},
			{name: "before the checksums", method: "DescribeStripe"},
			{name: "before the fragments", method: build},
			{name: "before the last fragment", method: build, one: true},
			{name: "before the second commit", method: build, one: true, answer: true},
			{name: "after the second commit", method: "Stat", after: build},
			{name: "before the replicas are deleted", method: fence, after: build},
		}},
		{name: "decode", isCoded: true, begin: (*stepCase).beginDecode, steps: []conversionStep{
			{name: "before the replicas", method: decode},
			{name: "before the last replica", method: decode, one: true},
			{name: "before the second commit", method: decode, one: true, answer: true},
			{name: "before the fence", method: fence, after: decode},
			{name: "before the lease", method: "AcquireLease", after: decode},
		}},
		{name: "rebuild", isCoded: true, begin: (*stepCase).beginRebuild, steps: rebuildSteps},
		{name: "move", isCoded: true, begin: (*stepCase).beginMove, steps: []conversionStep{
			rebuildSteps[1], {name: "before the former copy is deleted", method: fence, after: build},
		}},
	}
}

// stepCase is one conversion of one file, during which one thing happens.
type stepCase struct {
	*codedCluster
	invariants *invariants

	other  *client.Client
	f      *codedFile
	before chunkLayout
	// source is a server that has a part of the chunk's old form, and target one that gets a new
	// log.
	source, target int
	targets        []int // all servers that are known to get one

	written     chan error          // the result of the write that has caused a decode; nil without one
	edit        func([]byte) []byte // what the event does to the file's bytes
	undo        func()              // ends the event's fault
	hasSnapshot bool
	removed     bool
}

// triggerWrite returns the bytes of a file after the write that causes a decode.
func triggerWrite(b []byte) []byte { return patched(b, 100, pattern(5000, 999)) }

func (s *stepCase) beginEncode() (end func()) {
	s.setPolicy(s.f)
	return func() {
		if !s.removed {
			s.awaitCoded(s.f)
		}
		s.must(s.c.Admin().UnsetPolicy(s.ctx, s.f.dir))
	}
}

func (s *stepCase) beginDecode() (end func()) {
	s.written = make(chan error, 1)
	data := triggerWrite(nil)[100:]
	go func() {
		s.written <- s.change(s.c, s.f, func(f *client.File) error { return second(f.WriteAt(data, 100)) })
	}()
	return func() {}
}

func (s *stepCase) beginRebuild() (end func()) {
	lost := s.before.servers[0]
	s.cl.kills(s.ctx, s.t, lost)
	return func() {
		s.await("the rebuild", s.checkRepaired)
		s.cl.starts(s.ctx, s.t, lost)
	}
}

func (s *stepCase) beginMove() (end func()) {
	s.must(second(s.c.Admin().DrainChunkserver(s.ctx, s.before.id(1), client.DrainOptions{})))
	return func() {
		if !s.removed {
			s.awaitGone(s.f, s.before.servers[1])
		}
		s.must(s.c.Admin().CancelDrain(s.ctx, s.before.id(1)))
	}
}

// heldCalls holds the calls of one step.
type heldCalls struct {
	conversionStep
	w       *codedCluster
	primary int // its calls are never singled out, because it must be able to get a lease
	reached chan struct{}
	release chan struct{}

	mu     sync.Mutex
	armed  bool  // guarded by mu
	held   []int // guarded by mu; the servers of the held calls
	passed []int // guarded by mu; those of the other calls of method and after
}

func (h *heldCalls) intercept(ctx context.Context, method string, server int) rpc.Fault {
	h.mu.Lock()
	h.armed = h.armed || h.after == "" || method == h.after
	matches := h.armed && method == h.method
	holds := matches && (!h.one || len(h.held) == 0 && server != h.primary)
	switch {
	case holds && len(h.held) == 0:
		close(h.reached)
		fallthrough
	case holds:
		h.held = append(h.held, server)
	case matches || method == h.after:
		h.passed = append(h.passed, server)
	}
	h.mu.Unlock()
	switch {
	case holds && h.answer:
		h.w.cl.Net.CutOneWay(ChunkserverHost(server), masterHost(h.w.cl.leader()))
	case holds:
		select {
		case <-h.release:
		case <-ctx.Done():
		}
	}
	return rpc.Fault{}
}

func (h *heldCalls) end() {
	h.w.setFault(nil)
	close(h.release)
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := 0; h.answer && len(h.held) > 0 && i < len(h.w.raftLogs); i++ {
		h.w.cl.Net.Heal(ChunkserverHost(h.held[0]), masterHost(i))
	}
}

// chooseServers sets the source and the target. It prefers a target that has done its part, because
// no failed call tells the leader about that one.
func (s *stepCase) chooseServers(h *heldCalls) {
	h.mu.Lock()
	defer h.mu.Unlock()
	targets, sources := slices.Concat(h.passed, h.held), s.before.servers[1:]
	if h.method == "Activate" || h.method == "DescribeStripe" { // only the primary has a part so far
		targets, sources = nil, s.before.servers
	}
	s.targets, s.target = targets, slices.Concat(targets, s.outside(s.before))[0]
	s.source = sources[slices.IndexFunc(sources, func(i int) bool { return i != s.target })]
}

// stepEvent is something that happens while a conversion waits. The conversion goes on when it has
// returned, or after a second.
type stepEvent struct {
	name string
	do   func(s *stepCase)
}

// run takes a new file through a conversion.
func (s *stepCase) run(c conversion, step conversionStep, event stepEvent) {
	s.f = s.create(codedLength)
	if c.isCoded {
		s.code(s.f)
		s.await("the replicas to be deleted", s.checkDisks)
	}
	s.before = s.layout(s.f)
	h := &heldCalls{conversionStep: step, w: s.codedCluster, primary: -1, reached: make(chan struct{}), release: make(chan struct{})}
	if !c.isCoded {
		h.primary = s.before.servers[0]
	}
	release := sync.OnceFunc(h.end)
	defer release()
	s.setFault(h.intercept)
	end := c.begin(s)
	select {
	case <-h.reached:
	case <-time.After(5 * time.Minute):
		s.t.Fatal("the conversion does not reach this step")
	}
	time.Sleep(50 * time.Millisecond)  // for the calls that are not held
	if step.method != "AcquireLease" { // otherwise the leader waits for the primary before it answers
		s.must(s.checkStored(s.layout(s.f)))
	}
	s.chooseServers(h)

	defer time.AfterFunc(time.Second, release).Stop()
	event.do(s)
	release()
	if s.written != nil {
		s.must(<-s.written) // the write must not wait for a server that is down
	}
	if s.undo != nil {
		time.Sleep(3 * time.Second)
		s.undo()
	}
	end()
	s.checkOutcome()
}

// checkOutcome checks the file, its snapshot and the disks, and then removes the file.
func (s *stepCase) checkOutcome() {
	old, write := s.f.want, func(b []byte) []byte { return b }
	edit := write
	if s.written != nil {
		write = triggerWrite
	}
	if s.edit != nil {
		edit = s.edit
	}
	if !s.removed {
		s.f.want = s.verify(s.f.path, edit(write(old)), write(edit(old)))
	}
	s.settle()
	if s.hasSnapshot {
		kept := s.verify(s.f.dir+"/.snapshot/s/f", old, write(old))
		s.must(s.overwrite(s.f, 0))
		s.verify(s.f.dir+"/.snapshot/s/f", kept)
		s.settle()
		s.must(s.c.DeleteSnapshot(s.ctx, s.f.dir, "s"))
	}
	s.cl.checkDerivedState(s.t)
	if !s.removed {
		s.remove(s.f)
	}
}

// atEveryStep lets each event happen at each step. The short tier takes only one in shortStride of
// these cases.
func atEveryStep(t *testing.T, cfg Config, shortStride int, events []stepEvent) {
	n, stride := 0, suite.Scale(t, shortStride, 1)
	for _, c := range conversions() {
		t.Run(c.name, func(t *testing.T) {
			withWatchedCluster(t, cfg, func(w *codedCluster, v *invariants) {
				other, current := w.cl.dial(w.ctx, w.t), ""
				defer other.Close()
				defer func() {
					if w.t.Failed() {
						w.t.Log("the case:", current)
					}
				}()
				for _, step := range c.steps {
					for _, event := range events {
						if n++; n%stride == 0 && !w.t.Failed() {
							current = step.name + ", " + event.name
							(&stepCase{codedCluster: w, invariants: v, other: other}).run(c, step, event)
						}
					}
				}
			})
		})
	}
}

// serverFaults returns the faults of one chunkserver.
func serverFaults(role string, server func(*stepCase) int) []stepEvent {
	return []stepEvent{
		{"the " + role + " is killed", func(s *stepCase) {
			s.cl.kills(s.ctx, s.t, server(s))
			s.undo = func() { s.cl.starts(s.ctx, s.t, server(s)) }
		}},
		{"the " + role + " is frozen", func(s *stepCase) {
			s.must(s.cl.PauseChunkserver(s.ctx, server(s)))
			s.undo = func() { s.must(s.cl.ResumeChunkserver(s.ctx, server(s))) }
		}},
		{"the " + role + " loses power", func(s *stepCase) {
			s.cutPower(server(s))
			s.cl.starts(s.ctx, s.t, server(s))
		}},
	}
}

func TestFaultsDuringConversions(t *testing.T) {
	suite.Later(t)
	events := slices.Concat(
		serverFaults("source", func(s *stepCase) int { return s.source }),
		serverFaults("target", func(s *stepCase) int { return s.target }),
		[]stepEvent{
			{"the target restarts without its logs", func(s *stepCase) {
				s.cl.kills(s.ctx, s.t, s.target)
				s.invariants.losesData(s.target)
				for _, name := range replicaFiles(s.t, s.disk(s.target)) {
					s.must(s.disk(s.target).Remove(name))
				}
				s.cl.starts(s.ctx, s.t, s.target)
			}},
			{"the leader is killed", func(s *stepCase) { s.must(s.cl.startMaster(s.ctx, s.killLeader(false))) }},
			{"all machines lose power", func(s *stepCase) {
				running := slices.DeleteFunc(s.outside(chunkLayout{}), func(i int) bool { return !s.running(i) })
				leader := s.killLeader(true)
				s.cutPower(running...)
				s.must(s.cl.startMaster(s.ctx, leader))
				s.cl.starts(s.ctx, s.t, running...)
			}},
		})
	atEveryStep(t, Config{Chunkservers: 8}, 17, events)
}

// The former leader returns once its successor has taken over, and its held calls then arrive.
func TestFailoverDuringConversions(t *testing.T) {
	suite.Long(t)
	atEveryStep(t, Config{MasterCount: 3}, 1, []stepEvent{
		{"the leader loses power", func(s *stepCase) {
			leader := s.killLeader(true)
			s.undo = func() {
				s.must(s.cl.startMaster(s.ctx, leader))
				eventually(s.t, time.Minute, "three voters", func() bool { return s.cl.voters() == 3 })
			}
		}},
		{"the leader is frozen", func(s *stepCase) {
			host := masterHost(s.cl.leader())
			s.cl.Net.Pause(host)
			s.undo = func() { s.cl.Net.Resume(host) }
		}},
	})
}

func TestChangesDuringConversions(t *testing.T) {
	data := pattern(5000, 998)
	truncation := func(length int) func(*stepCase) {
		return func(s *stepCase) {
			s.must(s.other.Truncate(s.ctx, s.f.path, int64(length)))
			s.edit = func(b []byte) []byte { return b[:length] }
		}
	}
	atEveryStep(t, Config{}, 7, []stepEvent{
		{"a write", func(s *stepCase) {
			s.must(s.change(s.other, s.f, func(f *client.File) error { return second(f.WriteAt(data, 600_000)) }))
			s.edit = func(b []byte) []byte { return patched(b, 600_000, data) }
		}},
		{"an append", func(s *stepCase) {
			s.must(s.change(s.other, s.f, func(f *client.File) error { return second(f.Append(s.ctx, data)) }))
			s.edit = func(b []byte) []byte { return slices.Concat(b, data) }
		}},
		{"a truncation within the chunk", truncation(dfs.MiB + 1000)},
		{"a truncation that deletes the chunk", truncation(0)},
		{"a deletion", func(s *stepCase) {
			s.remove(s.f)
			s.removed = true
			time.Sleep(900 * time.Millisecond) // the leader reclaims the file
		}},
		{"a snapshot", func(s *stepCase) {
			s.must(second(s.other.CreateSnapshot(s.ctx, s.f.dir, "s")))
			s.hasSnapshot = true
		}},
	})
}

// An earlier leader has ordered the deletion of the chunk's former replicas, and of strays of its
// stripe. The orders arrive only now, at servers that have new logs under those ids.
func TestOldDeletionDuringConversions(t *testing.T) {
	deleteOld := func(s *stepCase) {
		for server := range s.cl.Chunkservers() {
			for _, id := range []dfs.ChunkID{dfs.ChunkID(s.before.GetChunk()), s.before.log} {
				if id == s.before.log && slices.Contains(s.before.servers, server) || !s.running(server) {
					continue
				}
				s.must(second(s.chunkClient(server).DeleteReplicas(s.ctx, &dfsv1.DeleteReplicasRequest{
					Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: uint64(id), Version: s.before.GetVersion()}},
				})))
			}
		}
	}
	atEveryStep(t, Config{}, 2, []stepEvent{{"an old deletion", func(s *stepCase) {
		deleteOld(s)
		s.undo = func() {
			s.must(s.checkStored(s.layout(s.f)))
			deleteOld(s)
			s.must(s.checkStored(s.layout(s.f)))
		}
	}}})
}
