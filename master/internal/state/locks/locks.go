// Package locks implements advisory file locks: flock(2) locks on a whole file, and POSIX (fcntl)
// locks on byte ranges. As on Linux, the two kinds are independent. It is part of the master's
// implementation.
//
// Like packages namespace and chunks it is deterministic, and has no mutexes or goroutines: each
// operation is a function of a Txn, an Env and its arguments. A failed operation may have modified
// its Txn, which the caller must then discard. The package only grants locks that are free. Wait
// queues and deadlock detection are soft state of the leader (package master). The caller checks
// that the file exists.
//
// # Owners
//
// A lock belongs to an owner: a number that a session has chosen for one of its client's processes
// or open files. Locks of one owner never conflict. A lock ends when it is unlocked, its owner is
// released, its session ends without an heir, or its file is deleted.
//
// # Invariants
//
// If locks of two owners overlap, both are shared. The locks of one owner do not overlap, and two
// adjacent ones differ in mode. A record is sorted by first byte, session and owner, and is never
// empty. A session has a mark (an index entry) for a file if and only if it holds a lock on it, and
// its count of locked files equals its number of marks.
package locks

import (
	"cmp"
	"math"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Limits. A record must stay well below the maximum size of a stored value (1 MiB). One lock takes
// at most 64 bytes.
const (
	MaxPerFile         = 4096  // locks on one file, of both kinds
	MaxFilesPerSession = 65536 // files on which one session has locks
)

// End is the last byte of an unbounded range.
const End = math.MaxInt64

// Kind distinguishes flock locks from POSIX locks.
type Kind uint8

// The kinds.
const (
	Flock Kind = iota // on the whole file: the range is [0, End]
	Posix             // on a range of bytes
)

// Mode says whether a lock is shared or exclusive.
type Mode uint8

// The modes.
const (
	Shared    Mode = iota // other owners may hold shared locks
	Exclusive             // other owners may hold no lock
)

// Owner identifies the holder of a lock.
type Owner struct {
	Session dfs.SessionID
	ID      uint64 // chosen by the client, unique within the session
}

// Lock is a held or requested lock.
type Lock struct {
	Owner       Owner
	First, Last int64 // bytes of the file, both inclusive
	Mode        Mode
	Guard       bool      // for an exclusive Flock: no other session may write the file
	PID         uint32    // process id on the client's machine, only for F_GETLK
	Since       dfs.Index // the command that granted it: the fencing token
}

// overlaps reports whether two locks have a byte in common.
func (l *Lock) overlaps(o *Lock) bool { return l.First <= o.Last && o.First <= l.Last }

// Conflicts reports whether two locks of one kind exclude one another.
func (l *Lock) Conflicts(o *Lock) bool {
	return l.Owner != o.Owner && (l.Mode == Exclusive || o.Mode == Exclusive) && l.overlaps(o)
}

// Record holds all locks on one file. Its slices are shared and never modified in place.
type Record struct {
	Flock []Lock
	Posix []Lock
}

// Of returns the locks of one kind.
func (r *Record) Of(k Kind) []Lock {
	if k == Flock {
		return r.Flock
	}
	return r.Posix
}

// Conflict returns the first lock that conflicts with want, or nil.
func (r *Record) Conflict(k Kind, want *Lock) *Lock {
	for i := range r.Of(k) {
		if l := &r.Of(k)[i]; l.Conflicts(want) {
			return l
		}
	}
	return nil
}

// Guard returns the session that holds a guarded lock on the file, or 0 if there is none.
func (r *Record) Guard() dfs.SessionID {
	if len(r.Flock) == 1 && r.Flock[0].Guard {
		return r.Flock[0].Owner.Session
	}
	return 0
}

// Held returns how many locks of one kind an owner has.
func (r *Record) Held(k Kind, o Owner) int {
	n := 0
	for i := range r.Of(k) {
		if r.Of(k)[i].Owner == o {
			n++
		}
	}
	return n
}

// Has reports whether a session has a lock on the file.
func (r *Record) Has(id dfs.SessionID) bool {
	of := func(l Lock) bool { return l.Owner.Session == id }
	return slices.ContainsFunc(r.Flock, of) || slices.ContainsFunc(r.Posix, of)
}

func order(a, b Lock) int {
	return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Owner.Session, b.Owner.Session), cmp.Compare(a.Owner.ID, b.Owner.ID))
}

// Check returns ErrCorrupt if a decoded record violates the invariants.
func (r *Record) Check() error {
	bad := func(what string) error { return dfserr.Errorf(dfserr.ErrCorrupt, "locks of a file: %s", what) }
	if n := len(r.Flock) + len(r.Posix); n == 0 || n > MaxPerFile {
		return bad("wrong number of locks")
	}
	for _, list := range [][]Lock{r.Flock, r.Posix} {
		last := map[Owner]*Lock{}
		shared, exclusive := int64(-1), int64(-1) // highest last byte of the locks so far, by mode
		for i := range list {
			l := &list[i]
			if l.Owner.Session == 0 || l.First < 0 || l.Last < l.First || l.Mode > Exclusive {
				return bad("an invalid lock")
			}
			if i > 0 && order(list[i-1], *l) >= 0 {
				return bad("locks out of order")
			}
			if before := last[l.Owner]; before != nil && (before.Last >= l.First || before.Last+1 == l.First && before.Mode == l.Mode) {
				return bad("two locks of one owner overlap or are not merged")
			}
			last[l.Owner] = l
			// An earlier lock that overlaps this one belongs to another owner, by the check above.
			if exclusive >= l.First || l.Mode == Exclusive && shared >= l.First {
				return bad("two locks conflict")
			}
			if l.Mode == Exclusive {
				exclusive = max(exclusive, l.Last)
			} else {
				shared = max(shared, l.Last)
			}
		}
	}
	for i := range r.Flock {
		if r.Flock[i].First != 0 || r.Flock[i].Last != End {
			return bad("a flock lock on a range")
		}
	}
	return nil
}

// Env holds an operation's inputs other than the state and its arguments.
type Env struct {
	Index dfs.Index // of the command
}

// Txn is the replicated state as this package needs it. A getter's bool reports whether the value
// exists, and its error means that the state could not be read. Setters cannot fail, and take
// ownership of their arguments.
type Txn interface {
	Locks(inode dfs.InodeID) (Record, bool, error)
	SetLocks(inode dfs.InodeID, r Record)
	DeleteLocks(inode dfs.InodeID)
	// Mark records that a session holds locks on a file; Unmark removes the mark.
	Mark(id dfs.SessionID, inode dfs.InodeID)
	Unmark(id dfs.SessionID, inode dfs.InodeID)
	// Marks calls fn with the files on which a session holds locks, in ascending order, until fn
	// returns false. It need not see changes of the running command.
	Marks(id dfs.SessionID, fn func(inode dfs.InodeID) bool) error
	// LockedFiles returns the session's number of marks. For an unknown session it is 0, and
	// SetLockedFiles has no effect.
	LockedFiles(id dfs.SessionID) (int64, error)
	SetLockedFiles(id dfs.SessionID, n int64)
}

// Set grants a lock, which replaces the owner's locks within the range, or changes nothing. It
// returns how many locks of this kind the owner then holds. It ignores want.Since: the new lock,
// and any lock merged into it, gets the index of this command.
//
// Errors: ErrWouldBlock if another owner holds a conflicting lock; ErrNoLocks beyond a limit;
// ErrInvalid for an invalid range.
func Set(tx Txn, env Env, inode dfs.InodeID, k Kind, want Lock) (int, error) {
	if err := checkRange(k, want.First, want.Last); err != nil {
		return 0, err
	}
	if want.Mode > Exclusive || want.Owner.Session == 0 || want.Guard && (k != Flock || want.Mode != Exclusive) {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "lock of inode %d: mode %d, session %d", inode, want.Mode, want.Owner.Session)
	}
	r, _, err := tx.Locks(inode)
	if err != nil {
		return 0, err
	}
	if c := r.Conflict(k, &want); c != nil {
		return 0, dfserr.Errorf(dfserr.ErrWouldBlock, "bytes %d to %d of inode %d", want.First, want.Last, inode)
	}
	want.Since = env.Index
	return change(tx, inode, k, r, want.Owner, func(list []Lock) []Lock { return insertMerged(list, want) })
}

// Unlock releases an owner's locks within a range, and succeeds if there are none. It returns how
// many locks of this kind the owner then holds.
//
// Errors: ErrNoLocks if splitting a lock would exceed the limit; ErrInvalid.
func Unlock(tx Txn, inode dfs.InodeID, k Kind, o Owner, first, last int64) (int, error) {
	if err := checkRange(k, first, last); err != nil {
		return 0, err
	}
	r, ok, err := tx.Locks(inode)
	if err != nil || !ok {
		return 0, err
	}
	return change(tx, inode, k, r, o, func(list []Lock) []Lock { return removeRange(list, o, first, last) })
}

func checkRange(k Kind, first, last int64) error {
	if k > Posix || first < 0 || last < first || k == Flock && (first != 0 || last != End) {
		return dfserr.Errorf(dfserr.ErrInvalid, "lock of kind %d on bytes %d to %d", k, first, last)
	}
	return nil
}

// change replaces the locks of one kind with the result of fn on a copy of them, and updates the
// mark and the count of the owner's session.
func change(tx Txn, inode dfs.InodeID, k Kind, r Record, o Owner, fn func([]Lock) []Lock) (int, error) {
	had := r.Has(o.Session)
	list := fn(slices.Clone(r.Of(k)))
	if k == Flock {
		r.Flock = list
	} else {
		r.Posix = list
	}
	n := len(r.Flock) + len(r.Posix)
	if n > MaxPerFile {
		return 0, dfserr.Errorf(dfserr.ErrNoLocks, "inode %d has %d locks, the limit is %d", inode, n, MaxPerFile)
	}
	if has := r.Has(o.Session); has != had {
		if err := updateMark(tx, o.Session, inode, has); err != nil {
			return 0, err
		}
	}
	store(tx, inode, r)
	return r.Held(k, o), nil
}

// store writes a record, or deletes it if it is empty.
func store(tx Txn, inode dfs.InodeID, r Record) {
	if len(r.Flock)+len(r.Posix) == 0 {
		tx.DeleteLocks(inode)
		return
	}
	tx.SetLocks(inode, r)
}

// updateMark sets or removes a session's mark for a file, and adjusts the session's count.
func updateMark(tx Txn, id dfs.SessionID, inode dfs.InodeID, has bool) error {
	n, err := tx.LockedFiles(id)
	if err != nil {
		return err
	}
	if !has {
		tx.Unmark(id, inode)
		tx.SetLockedFiles(id, n-1)
		return nil
	}
	if n >= MaxFilesPerSession {
		return dfserr.Errorf(dfserr.ErrNoLocks, "session %d has locks on %d files, the limit is %d", id, n, MaxFilesPerSession)
	}
	tx.Mark(id, inode)
	tx.SetLockedFiles(id, n+1)
	return nil
}

// removeRange removes a byte range from an owner's locks.
func removeRange(list []Lock, o Owner, first, last int64) []Lock {
	out := make([]Lock, 0, len(list)+1)
	for _, l := range list {
		if l.Owner != o || l.Last < first || l.First > last {
			out = append(out, l)
			continue
		}
		if l.First < first {
			head := l
			head.Last = first - 1
			out = append(out, head)
		}
		if l.Last > last {
			tail := l
			tail.First = last + 1
			out = append(out, tail)
		}
	}
	slices.SortFunc(out, order)
	return out
}

// insertMerged replaces the owner's locks within the range with want, and merges it with the
// owner's adjacent locks of the same mode.
func insertMerged(list []Lock, want Lock) []Lock {
	list = removeRange(list, want.Owner, want.First, want.Last)
	list = slices.DeleteFunc(list, func(l Lock) bool {
		if l.Owner != want.Owner || l.Mode != want.Mode {
			return false
		}
		switch {
		case l.Last < want.First && l.Last+1 == want.First:
			want.First = l.First
		case l.First > want.Last && l.First-1 == want.Last:
			want.Last = l.Last
		default:
			return false
		}
		return true
	})
	i, _ := slices.BinarySearchFunc(list, want, order)
	return slices.Insert(list, i, want)
}

// EndSession releases a session's locks file by file, until none is left or, after at least one
// file, enough reports that the command has done enough work. It reports whether locks remain;
// another call continues. The caller deletes the session's own record.
//
// If heir is not 0, that session gets the locks instead, with their owners' numbers and fencing
// tokens. They replace any locks that it has on the same files.
func EndSession(tx Txn, id, heir dfs.SessionID, enough func() bool) (more bool, err error) {
	n, err := tx.LockedFiles(id)
	if err != nil || n == 0 {
		return false, err
	}
	var inner error
	begun, gained := false, int64(0)
	err = tx.Marks(id, func(inode dfs.InodeID) bool {
		if more = begun && enough(); more {
			return false
		}
		begun = true
		r, _, err := tx.Locks(inode)
		if err != nil {
			inner = err
			return false
		}
		if heir != 0 && !r.Has(heir) {
			tx.Mark(heir, inode)
			gained++
		}
		store(tx, inode, Record{Flock: passOn(r.Flock, id, heir), Posix: passOn(r.Posix, id, heir)})
		tx.Unmark(id, inode)
		n--
		return true
	})
	if err == nil {
		err = inner
	}
	if err != nil {
		return false, err
	}
	tx.SetLockedFiles(id, n)
	if gained > 0 {
		if n, err = tx.LockedFiles(heir); err != nil {
			return false, err
		}
		tx.SetLockedFiles(heir, n+gained)
	}
	return more, nil
}

// passOn returns a copy of list in which a session's locks have replaced those of its heir, or are
// missing if heir is 0.
func passOn(list []Lock, id, heir dfs.SessionID) []Lock {
	list = slices.DeleteFunc(slices.Clone(list), func(l Lock) bool { return l.Owner.Session == cmp.Or(heir, id) })
	for i := range list {
		if list[i].Owner.Session == id {
			list[i].Owner.Session = heir
		}
	}
	slices.SortFunc(list, order)
	return list
}

// Drop releases all locks on a file that is being deleted permanently.
func Drop(tx Txn, inode dfs.InodeID) error {
	r, ok, err := tx.Locks(inode)
	if err != nil || !ok {
		return err
	}
	dropped := map[dfs.SessionID]bool{}
	for _, list := range [][]Lock{r.Flock, r.Posix} {
		for i := range list {
			id := list[i].Owner.Session
			if dropped[id] {
				continue
			}
			dropped[id] = true
			if err := updateMark(tx, id, inode, false); err != nil {
				return err
			}
		}
	}
	tx.DeleteLocks(inode)
	return nil
}
