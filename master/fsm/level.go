package fsm

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// The levels that commands are applied by (docs/adr/0035-apply-level.md). The level stands in the
// state and is raised by a command, so that a command does the same whenever it is applied, and by
// whatever version of this software. What a level brings is said once, in rulesOf.
const (
	// level1 bounds the depth of new names, has removals go on where they were, remembers replies
	// without their texts, and refuses fields that are not known wherever they are in a command.
	level1 = 1
	// level3 brings intents: changes of names are numbered, and files made behind await their first
	// bytes. It also has directories made behind. Level 2 has brought SettingsCommand: no log of
	// before has one, so that there is nothing for rulesOf to say.
	level3 = 3
	// level4 has a directory removed behind only under the right on it, besides that on its parent.
	level4 = 4
	// level6 has the guards of links, removals, privileged programs and members. Level 5 has
	// brought NotedCommand, which no log of before has.
	level6 = 6
	// LevelNames has brought Command.unnamed and grants, and level 7 MasterCommand.
	LevelNames = 8
	// LevelPrograms has brought files without a name, batches, guarded locks, ACLs and flags. Only
	// ACLs come by a command that older logs may hold.
	LevelPrograms = dfs.LevelPrograms
	// LevelGateway has brought keys, callers that stay below a directory, and the room that was
	// used on each day.
	LevelGateway = dfs.LevelGateway
	// LevelReads has brought the condition AS_READ, refuses content for special files, and lets
	// fallocate grow an append-only file.
	LevelReads = dfs.LevelReads
	// Level is the highest that this software knows.
	Level = LevelReads
)

// maxDepth is how many levels below the root a new name may be, as in HDFS.
const maxDepth = 1000

// rules are what a level decides.
type rules struct {
	strict          bool // a field that is not known stops the replica, however deep in a command it is
	keepTexts       bool // replies are remembered with the texts of their errors
	resumeReclaim   bool // the removal of an orphan goes on where it was
	maxDepth        int  // of new names; 0: none
	clock           bool // the state says how commands are dated
	awaits          bool // files that are made behind await their first bytes
	writeBackDirs   bool // directories are made behind, too
	rmdirNeedsBoth  bool // to remove one behind takes the rights on it and on its parent
	noFollow        bool // who makes a file can have a symbolic link of that name left alone
	expelEndsTokens bool // the tokens of an expelled member end
	acls            bool // they may be set
	asRead          bool // a batch may have the condition AS_READ
	regular         bool // a create that stores content fails on a fifo, a socket or a device
	guards          namespace.Guards

	manyGroups bool // a token may be for a user in more groups than fit into MaxClientText

	growsAppendOnly bool // a truncation that only grows a file is allowed when the file is append-only
}

func rulesOf(level uint32) rules {
	if level < level1 {
		return rules{keepTexts: true}
	}
	r := rules{
		strict: true, resumeReclaim: true, maxDepth: maxDepth, clock: true, awaits: level >= level3, writeBackDirs: level >= level3, rmdirNeedsBoth: level >= level4,
		noFollow: level >= level6, expelEndsTokens: level >= level6, manyGroups: level >= level6, acls: level >= LevelPrograms,
		asRead: level >= LevelReads, regular: level >= LevelReads, growsAppendOnly: level >= LevelReads,
	}
	if level >= level6 {
		r.guards = namespace.AllGuards()
	}
	return r
}

// checkLevel returns ErrFormat of a level that this software does not know.
func checkLevel(level uint32) error {
	if level > Level {
		return dfserr.Errorf(dfserr.ErrFormat, "the metadata have reached level %d, and this version of dfs knows levels up to %d: use a newer dfs", level, Level)
	}
	return nil
}

// CheckLevel returns ErrFormat when the state is of a level that this software does not know: a
// newer one has worked on it.
func (f *FSM) CheckLevel() error {
	v, err := f.View()
	if err != nil {
		return err
	}
	defer v.Close()
	level, err := v.Level()
	if err != nil {
		return err
	}
	return checkLevel(level)
}

// rulesNow returns the rules for the command that t begins with. They are read from the state once,
// and again when they may have changed.
func (f *FSM) rulesNow(t *txn) (rules, error) {
	if f.rules == nil {
		level, err := t.Level()
		if err == nil {
			err = checkLevel(level)
		}
		if err != nil {
			return rules{}, err
		}
		r := rulesOf(level)
		f.rules = &r
	}
	return *f.rules, nil
}

// raiseLevel sets the level for the commands that follow.
func (o op) raiseLevel(r *dfsv1.LevelCommand) (*dfsv1.Result, error) {
	if err := checkLevel(r.GetLevel()); err != nil {
		return nil, err // it stops the replica
	}
	c, err := o.t.cluster()
	if err != nil {
		return nil, err
	}
	if c.GetClusterId() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "raise the level to %d: there is no cluster", r.GetLevel())
	}
	if r.GetLevel() > c.GetLevel() {
		o.t.dirty.set(keyCluster, &dfsv1.ClusterRecord{ClusterId: c.GetClusterId(), FormattedAtNs: c.GetFormattedAtNs(), Level: r.GetLevel()})
	}
	return &dfsv1.Result{}, nil
}

// clockStep is how exactly the state knows by what time commands are dated.
const clockStep = 100 * time.Millisecond

// recordClock notes the time of a command, when it is not the one that the state knows: seldom, as each
// command would change the record.
func (t *txn) recordClock(now int64) error {
	v, err := t.load(keyClock)
	if err != nil {
		return err
	}
	known, _ := v.(*dfsv1.ClockRecord)
	if ahead := time.Duration(now - known.GetTimeNs()); ahead >= clockStep || ahead < -clockStep {
		t.dirty.set(keyClock, &dfsv1.ClockRecord{TimeNs: now})
	}
	return nil
}

// Clock returns a time that is not before that of any command which has been applied, and at most
// twice clockStep after the latest; the zero time: not known.
func (v *View) Clock() (time.Time, error) {
	c, err := v.load(keyClock)
	if known, ok := c.(*dfsv1.ClockRecord); ok {
		return time.Unix(0, known.GetTimeNs()).Add(clockStep), nil
	}
	return time.Time{}, err
}

// LastChange returns when the newest change in the state was made. A state at level 0 does not
// record that, so there it scans all inodes for the latest change time.
func (v *View) LastChange() (time.Time, error) {
	if at, err := v.Clock(); err != nil || !at.IsZero() {
		return at, err
	}
	var latest int64
	err := v.Inodes(0, func(_ dfs.InodeID, n *namespace.Inode) bool {
		latest = max(latest, n.Ctime)
		return true
	})
	return time.Unix(0, latest), err
}

// cluster returns the cluster's record, nil before FormatCommand. It is shared.
func (r *reader) cluster() (*dfsv1.ClusterRecord, error) {
	v, err := r.load(keyCluster)
	if v == nil {
		return nil, err
	}
	c, ok := v.(*dfsv1.ClusterRecord)
	if !ok {
		return nil, r.fail(dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q", keyCluster))
	}
	return c, nil
}

// Cluster returns the cluster's id, 0 before FormatCommand.
func (r *reader) Cluster() (dfs.ClusterID, error) {
	c, err := r.cluster()
	return dfs.ClusterID(c.GetClusterId()), err
}

// Level returns the level that commands are applied by.
func (r *reader) Level() (uint32, error) {
	c, err := r.cluster()
	return c.GetLevel(), err
}
