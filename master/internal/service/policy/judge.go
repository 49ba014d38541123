package policy

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/coder"
	dfsv1 "dfs/proto/dfs/v1"
)

// action is the next step for a chunk.
type action uint8

const (
	leave   action = iota
	reclass        // record the idle class, after which repair moves the chunk
	encode
	decode
)

// maxDecodeFill is the fill of a class from which only writers have chunks decoded.
const maxDecodeFill = 0.85

// subject is a chunk and its file.
type subject struct {
	id     dfs.ChunkID
	record *chunks.Record
	file   *namespace.Inode
}

// length returns how much of the file lies in the chunk.
func (c *subject) length() int64 {
	size := c.file.ChunkSize()
	return min(size, max(0, c.file.Length-c.record.Index*size))
}

// judge decides what one policy wants of chunks. It remembers what it has learned of the
// chunkservers, so it must not be kept for long. It belongs to one goroutine.
type judge struct {
	fsm.Policy
	now      time.Time
	storage  storage
	setbacks *setbacks

	check checker            // nil until it is needed
	fills map[string]float64 // likewise
}

func goalOf(p fsm.Policy) coder.Goal {
	return coder.Goal{Code: p.Code(), Class: p.GetIdleClass(), LessRedundancy: p.GetLessRedundancy()}
}

// idleIn returns the time until a closed file is idle, which is not positive if it is. A ctime may
// come from a client whose clock is ahead, which must not delay a policy without an idle time.
func (j *judge) idleIn(n *namespace.Inode) time.Duration {
	if j.GetAfterNs() == 0 {
		return 0
	}
	return time.Unix(0, n.IdleSince()).Add(time.Duration(j.GetAfterNs())).Sub(j.now)
}

// busy returns why a file is not idle, or done if it is.
func (j *judge) busy(n *namespace.Inode) reason {
	switch {
	case n.TailOpen:
		return open
	case j.idleIn(n) > 0:
		return notIdle
	}
	return done
}

// decide returns how a chunk stands, and what to do about it.
func (j *judge) decide(c *subject) (reason, action) {
	r, busy := c.record, j.busy(c.file)
	why, step := j.form(c, busy)
	if at := j.GetRestoredNs(); at != 0 && c.file.IdleSince() <= at && (step == decode || why == tooFullToDecode) {
		return restored, leave
	}
	if (why == done || why == small) && busy == done && r.Coded == nil && r.Replication < j.GetReplication() {
		why = fewerReplicas
	}
	switch {
	case step != leave || why.kind() == dfsv1.PolicyReason_QUEUED:
		return why, step // a conversion sets the class itself
	case (busy != done || r.Class == j.GetIdleClass()) && slices.ContainsFunc(neededClasses(j.Policy), j.lacksClass):
		return classEmpty, leave
	case busy != done && (why != done || r.Class != j.GetIdleClass()):
		if stuck := standingReasons[j.storage.Standing(c.id, r, c.length())]; stuck.kind() == dfsv1.PolicyReason_BLOCKED && r.Class == j.GetClass() {
			return stuck, leave
		}
		return cmp.Or(why, busy), leave
	case r.Class != j.GetIdleClass():
		return moving, reclass
	}
	return cmp.Or(standingReasons[j.storage.Standing(c.id, r, c.length())], why), leave
}

// neededClasses returns the classes that must have servers for a policy. The default class stands
// for any server while it has none, except where idle files are to leave another class for it.
func neededClasses(p fsm.Policy) []string {
	switch {
	case p.GetClass() != "":
		return []string{p.GetClass(), p.GetIdleClass()}
	case p.GetIdleClass() != "":
		return []string{p.GetIdleClass()}
	}
	return nil
}

func (j *judge) lacksClass(class string) bool { return !j.storage.HasClass(class) }

// form is decide without regard to classes.
func (j *judge) form(c *subject, busy reason) (reason, action) {
	r, goal := c.record, goalOf(j.Policy)
	var have dfs.Code
	if r.Coded != nil {
		have = r.Coded.Code
	}
	switch {
	case j.tooWeak(r): // a higher replication takes effect at once, although setting it has made the file active
		return j.decodeIfPossible(c)
	case have == goal.Code && r.Coded != nil && j.obstacle(c).OfDomains(): // the machines or racks have changed
		return obstacleReasons[j.obstacle(c)], leave
	case have == goal.Code:
		return done, leave
	case busy != done:
		return busy, leave
	case goal.Code == dfs.Code{}:
		return j.decodeIfPossible(c)
	}
	switch o := j.obstacle(c); {
	case o == coder.Small && r.Index > 0: // the end of a large file
		return done, leave
	case o != 0:
		return obstacleReasons[o], leave
	case r.Coded != nil:
		return j.decodeIfPossible(c)
	}
	if why := j.setbacks.of(c, goal); why != done {
		return why, leave
	}
	return encoding, encode
}

// tooWeak reports whether a chunk is coded and survives fewer losses than its replicas would, and
// neither consent nor a better code is on the way.
func (j *judge) tooWeak(r *chunks.Record) bool {
	goal := goalOf(j.Policy)
	return r.Coded != nil && goal.Weakens(r) && (coder.Goal{Code: r.Coded.Code}).Weakens(r)
}

// obstacle returns what speaks against coding a chunk as the policy says, or 0.
func (j *judge) obstacle(c *subject) coder.Obstacle {
	if j.check == nil {
		j.check = j.storage.Survey(goalOf(j.Policy))
	}
	return j.check(c.record, c.length())
}

func (j *judge) decodeIfPossible(c *subject) (reason, action) {
	class := j.classToDecode(c)
	fill, known := j.fills[class]
	if !known {
		if fill = j.storage.Fill(class); j.fills == nil {
			j.fills = map[string]float64{}
		}
		j.fills[class] = fill
	}
	if fill >= maxDecodeFill {
		return tooFullToDecode, leave
	}
	if why := j.setbacks.of(c, goalOf(j.Policy)); why != done {
		return why, leave
	}
	return decoding, decode
}

// classToDecode returns the class for the replicas of a coded chunk. That of an active file stays
// where it is.
func (j *judge) classToDecode(c *subject) string {
	if j.busy(c.file) != done || j.Dir == 0 {
		return c.record.Class
	}
	return j.GetIdleClass()
}
