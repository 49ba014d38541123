package term

import (
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// voteLife is how long the last time that a server has sent counts.
	voteLife = 30 * time.Second
	// dissentFor is how long a server must insist on another time before that counts. After a
	// stall, the leader reads old messages of all servers at once, and those must not outvote it.
	dissentFor = 2 * time.Second
	// voteWithin is how long a new leader needs to get the votes of the servers that are running.
	voteWithin = 15 * time.Second
	// countEvery is how long the result of a vote is used.
	countEvery = time.Second
	// maxCorrection is the largest change of the cluster's time that is no jump if it comes from a
	// vote or a new leader. Two clocks that both count as right can differ by that much.
	maxCorrection = 2 * dfs.MaxClockSkew
)

// The reasons why nothing may be deleted by age.
const (
	doubtUnconfirmed = "no other machine has confirmed the leader's time"
	doubtSplit       = "no majority of the machines agrees on the time"
	doubtJumped      = "the cluster's time has jumped, or its metadata was restored"
)

// OwnMachine stands for the machine of this master.
const OwnMachine = ""

// Timekeeper decides what the cluster's time is, and whether anything may be deleted by it
// (docs/design/masters.md#the-clusters-time). Each machine has one vote. The cluster's time is that
// of this machine, unless a majority agrees on another. Without a majority it runs on steadily,
// whatever this machine's clock does. A Timekeeper lives as long as its process, and is safe for
// concurrent use.
type Timekeeper struct {
	host func() time.Time

	mu        sync.Mutex    // guards all below
	last      reading       // of host
	offset    time.Duration // of the cluster's time from host
	voters    map[string]voter
	countedAt time.Time
	doubt     string    // from the last count; never doubtJumped
	confirmed bool      // another machine has agreed with the cluster's time since this process started
	voteDueAt time.Time // until when CheckVoted may fail
	jump      jump      // the last one
	alone     bool      // no other machine has voted in the last count
	downtime  Downtime  // of this master
}

// jump is a sudden change of the cluster's time. The zero value stands for none.
type jump struct {
	toNs       int64 // the cluster's time just after it
	unpaused   bool  // RulesPaused has not been called since
	unrecorded bool  // the state may lack it
}

func jumpTo(now time.Time) jump { return jump{toNs: now.UnixNano(), unpaused: true, unrecorded: true} }

// reading is what a clock showed at an instant of this process's monotonic clock.
type reading struct{ shown, at time.Time }

// aheadOf returns how far r's clock is ahead of another, if both run steadily.
func (r reading) aheadOf(o reading) time.Duration { return r.shown.Add(o.at.Sub(r.at)).Sub(o.shown) }

// voter is another server of the cluster.
type voter struct {
	machine  string
	reading            // zero until it is heard
	since    time.Time // from when its clock has run steadily
	abstains bool      // it has sent no time
}

// NewTimekeeper returns the timekeeper of a machine with the given clock.
func NewTimekeeper(host func() time.Time) *Timekeeper {
	return &Timekeeper{host: host, last: reading{host().Round(0), time.Now()}, voters: map[string]voter{}}
}

// Now returns the cluster's time, even if that is in doubt.
func (k *Timekeeper) Now() time.Time {
	now, _ := k.Judge(0)
	return now
}

// Judge returns the cluster's time. Whatever is older than age by that, less the Downtime, may be
// deleted, unless doubt gives a reason against it. A jump is such a reason for as long as age,
// because only then is everything that was dated before it really old enough.
func (k *Timekeeper) Judge(age time.Duration) (now time.Time, doubt string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now = k.readLocked()
	if k.doubt == "" && k.jump.toNs != 0 && k.downtimeLocked().Age(time.Unix(0, k.jump.toNs), now) < age {
		return now, doubtJumped
	}
	return now, k.doubt
}

// Downtime returns the outages that do not count towards ages. There are none while other machines
// confirm the time.
func (k *Timekeeper) Downtime() Downtime {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.readLocked()
	return k.downtimeLocked()
}

func (k *Timekeeper) downtimeLocked() Downtime {
	if !k.alone && k.doubt == "" {
		return nil
	}
	return k.downtime
}

// Cutoff returns the latest date that has at least an age. Judge says whether to rely on it.
func (k *Timekeeper) Cutoff(age time.Duration) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.readLocked()
	return k.downtimeLocked().Cutoff(age, now)
}

// SetDowntime sets this master's outages, when it starts.
func (k *Timekeeper) SetDowntime(d Downtime) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.downtime = d
}

// Outages returns the cluster's time and all of this master's outages, for its next start.
func (k *Timekeeper) Outages() (now time.Time, all Downtime) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now = k.readLocked()
	return now, k.downtime
}

// MustPauseRules reports whether files may have wrong dates, which would outlast this process.
func (k *Timekeeper) MustPauseRules() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.readLocked()
	return k.jump.unpaused || k.doubt == doubtSplit
}

// RulesPaused records that all expiry rules are paused.
func (k *Timekeeper) RulesPaused() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.jump.unpaused = false
}

// Lead begins a term with the state's record of the time, which may be nil.
func (k *Timekeeper) Lead(r *dfsv1.ClockRecord) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.readLocked()
	gap := now.Sub(time.Unix(0, r.GetTimeNs()))
	if gap.Abs() > maxCorrection {
		k.voteDueAt = k.last.at.Add(voteWithin)
	}
	// After unconfirmed dates, nobody can tell downtime from a clock that was behind.
	if gap < -maxCorrection || gap > maxCorrection && r.GetUnconfirmed() {
		k.jump = jumpTo(now)
	} else if !k.jump.unrecorded {
		k.jump.toNs = r.GetJumpedNs()
	}
}

// Restored records that the state was restored from a backup. That is a jump, because the time
// since the backup has passed at once for everything in it.
func (k *Timekeeper) Restored() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.jump = jumpTo(k.readLocked())
}

// CheckVoted returns ErrUnavailable in the first seconds of a term, while neither another machine
// nor the state's last command supports the time. Keys and tokens then wait. The wait is bounded,
// because an administrator may need a token to bring the other machines back.
func (k *Timekeeper) CheckVoted() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.readLocked(); k.unconfirmedLocked() && k.last.at.Before(k.voteDueAt) {
		return dfserr.Errorf(dfserr.ErrUnavailable, "%s yet: try again in a few seconds", doubtUnconfirmed)
	}
	return nil
}

func (k *Timekeeper) unconfirmedLocked() bool { return !k.confirmed && k.doubt != "" }

// Follow adopts a time that the leader does not doubt, so that this master dates its first commands
// correctly if it takes over.
func (k *Timekeeper) Follow(leader time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.voters["leader"] = voter{machine: "leader"} // a follower hears no votes, but is not alone
	k.readLocked()
	if k.offset = leader.Sub(k.last.shown); k.offset.Abs() <= dfs.MaxClockSkew {
		k.offset = 0
	}
	k.jump, k.confirmed = jump{}, true // the state has the jumps that matter
}

// Expect sets the other servers of the cluster, as a map from their names to their machines.
func (k *Timekeeper) Expect(servers map[string]string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.voters, func(name string, v voter) bool {
		_, listed := servers[name]
		return !listed && time.Since(v.at) > voteLife
	})
	for name, machine := range servers {
		if _, known := k.voters[name]; !known {
			k.voters[name] = voter{machine: machine}
		}
	}
	k.countedAt = time.Time{}
}

// Hear records the time that a server has just sent, in Unix nanoseconds. 0 means none.
func (k *Timekeeper) Hear(name, machine string, timeNs int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	before, known := k.voters[name]
	v := voter{machine: machine, reading: reading{time.Unix(0, timeNs), now}, since: before.since, abstains: timeNs == 0}
	if now.Sub(before.at) > voteLife || v.aheadOf(before.reading).Abs() > dfs.MaxClockSkew/2 {
		v.since = now
	}
	if k.voters[name] = v; !known || k.doubt == doubtUnconfirmed {
		k.countedAt = time.Time{}
	}
}

// Wrong returns the machines whose clocks differ from the cluster's time, and how far each is
// ahead.
func (k *Timekeeper) Wrong() map[string]time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.readLocked()
	votes, _ := k.votesLocked()
	wrong := map[string]time.Duration{}
	for machine, ahead := range votes {
		if by := ahead - k.offset; by.Abs() > dfs.MaxClockSkew {
			wrong[machine] = by
		}
	}
	return wrong
}

// readLocked returns the cluster's time. A jump of this machine's clock changes that only through a
// vote.
func (k *Timekeeper) readLocked() time.Time {
	now := reading{k.host().Round(0), time.Now()}
	if step := now.aheadOf(k.last); step.Abs() > dfs.MaxClockSkew {
		k.offset, k.countedAt = k.offset-step, time.Time{}
	}
	if k.last = now; now.at.Sub(k.countedAt) >= countEvery {
		k.countedAt, k.doubt = now.at, k.countLocked()
		k.downtime = k.downtime.until(now.shown.Add(k.offset))
	}
	return now.shown.Add(k.offset)
}

// votesLocked returns how far each machine's clock is ahead of this one's, and whether a server of
// another machine has not voted.
func (k *Timekeeper) votesLocked() (votes map[string]time.Duration, missing bool) {
	votes = map[string]time.Duration{OwnMachine: 0}
	for _, v := range k.voters {
		if v.machine == OwnMachine || v.abstains {
			continue
		}
		ahead := v.aheadOf(k.last)
		if dissents := (ahead - k.offset).Abs() > dfs.MaxClockSkew; k.last.at.Sub(v.at) > voteLife || dissents && v.at.Sub(v.since) < dissentFor {
			missing = true
		} else if other, voted := votes[v.machine]; !voted || ahead > other { // a delay makes a clock seem behind
			votes[v.machine] = ahead
		}
	}
	return votes, missing
}

// countLocked moves the cluster's time to that of the majority, or returns why it cannot.
func (k *Timekeeper) countLocked() (doubt string) {
	votes, missing := k.votesLocked()
	alone := len(votes) == 1
	if k.alone = alone; alone && missing {
		return doubtUnconfirmed
	}
	all := slices.Sorted(maps.Values(votes))
	next, tolerance := all[len(all)/2], dfs.MaxClockSkew
	if k.offset != 0 { // a clock at the limit must not make the time go back and forth
		tolerance /= 2
	}
	if mostAreNear(all, 0, tolerance) {
		next = 0
	} else if !mostAreNear(all, next, dfs.MaxClockSkew) {
		return doubtSplit
	}
	// If a majority sets the time back, earlier dates are too late, and nothing seems too old. But
	// the wait after an earlier jump must not begin in the future.
	now := k.last.shown.Add(next)
	if by := next - k.offset; by > maxCorrection || alone && by.Abs() > dfs.MaxClockSkew || time.Unix(0, k.jump.toNs).Sub(now) > maxCorrection {
		k.jump = jumpTo(now)
	}
	k.offset, k.confirmed = next, k.confirmed || !alone
	return ""
}

func mostAreNear(votes []time.Duration, to, tolerance time.Duration) bool {
	near := 0
	for _, v := range votes {
		if (v - to).Abs() <= tolerance {
			near++
		}
	}
	return near > len(votes)/2
}
