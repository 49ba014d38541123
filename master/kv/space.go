package kv

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// SpaceOptions configures a Space. The zero value is usable.
type SpaceOptions struct {
	// MinFree is the free space, in bytes, below which proposals are refused. They are accepted
	// again at 1.25 times as much. 0 means 512 MiB.
	MinFree int64
	// Ballast is the size in bytes of a placeholder file, which an operator can delete to free some
	// space on a full disk. 0 means 64 MiB; negative means none. The file grows with the floor.
	Ballast int64
	// Reserve is the space that compactions need, until Follow is called.
	Reserve int64
	// Spare lists other files or directories, relative to the watched one, that an operator may
	// delete to free space. They need not exist.
	Spare []string
	// Refresh is how long a measurement of the free space is cached. 0 means 200 ms.
	Refresh time.Duration
	// Usage returns the capacity and the free space in bytes. nil means statfs on the directory.
	Usage func() (capacity, free int64, err error)

	fallocate func(f *os.File, size int64) error // replaces the system call in tests
}

// ballastFile is the name of the ballast in the watched directory.
const ballastFile = "BALLAST-delete-when-the-disk-is-full"

// Space monitors the free space of a directory's disk. Badger writes through memory maps, so a
// write to a full disk kills the process with SIGBUS, and apply cannot refuse a command. The leader
// therefore calls Check before it proposes one. Space is safe for concurrent use, has no goroutine,
// and takes no lock while its measurement is fresh.
type Space struct {
	dir       string
	opts      SpaceOptions
	start     time.Time
	db        atomic.Pointer[DB]    // see Follow
	checkedAt atomic.Int64          // time of the last measurement, in nanoseconds since start
	full      atomic.Pointer[error] // why the metadata must not grow
	out       atomic.Pointer[error] // why the metadata must not change at all

	mu sync.Mutex // held during a measurement; callers that need a fresh one wait for it

	ballastBytes int64     // the size that the ballast should have had at ballastAt. Guarded by mu.
	ballastAt    time.Time // when keepBallast last looked at the file. Guarded by mu.
}

// NewSpace starts watching the disk of dir and puts the ballast there.
func NewSpace(dir string, opts SpaceOptions) (*Space, error) {
	if opts.MinFree <= 0 {
		opts.MinFree = 512 << 20
	}
	if opts.Ballast == 0 {
		opts.Ballast = 64 << 20
	}
	if opts.Refresh <= 0 {
		opts.Refresh = 200 * time.Millisecond
	}
	if opts.Usage == nil {
		opts.Usage = func() (int64, int64, error) { return diskUsage(dir) }
	}
	if opts.fallocate == nil {
		opts.fallocate = fallocate
	}
	s := &Space{dir: dir, opts: opts, start: time.Now()}
	if opts.Ballast > 0 {
		_, free, err := opts.Usage()
		if err != nil {
			return nil, fmt.Errorf("disk usage of %s: %w", dir, err)
		}
		if err := s.keepBallast(free); err != nil {
			return nil, err
		}
	}
	s.refresh(0)
	return s, nil
}

// Follow makes the limits depend on the space that the compactions of db need.
func (s *Space) Follow(db *DB) { s.db.Store(db) }

// floor returns the free space below which even deletions are refused. They also write, and the
// memtables and the compactions that follow them must still fit on the disk.
func (s *Space) floor() int64 { return s.floorFor(s.reserve()) }

func (s *Space) floorFor(reserve int64) int64 { return max(s.leastFloor(), s.leastFloor()*3/4+reserve) }

// reserve returns the space that compactions need.
func (s *Space) reserve() int64 {
	if db := s.db.Load(); db != nil {
		return db.Reserve()
	}
	return s.opts.Reserve
}

// leastFloor returns the floor of a small state. Three quarters of it are for the memtables.
func (s *Space) leastFloor() int64 { return s.opts.MinFree / 8 }

// minFree returns the free space below which the metadata must not grow. It leaves room for
// deletions above the floor.
func (s *Space) minFree(floor int64) int64 { return max(s.opts.MinFree, floor+s.opts.MinFree/4) }

const (
	// ballastStep is the unit in which the ballast grows.
	ballastStep = 16 << 20
	// ballastSlack allows for two more tables: one whose flush has just begun, and the one that
	// Close writes. A reserve below smallReserve fits into the least floor with them.
	ballastSlack = 24 << 20
	smallReserve = 4 << 20
	// ballastEvery is how often a missing ballast may be created again.
	ballastEvery = time.Minute
)

// keepBallast keeps the ballast as far above its configured size as the floor may be above its
// least value at the next start, so that deleting it permits that start. It never takes space that
// the metadata needs. It creates a missing file only if there is plenty of space, because an
// operator may have deleted it on purpose. The caller holds mu, unless s is new.
func (s *Space) keepBallast(free int64) error {
	reserve := s.reserve()
	if reserve >= smallReserve {
		reserve += ballastSlack
	}
	size := s.opts.Ballast + (s.floorFor(reserve)-s.leastFloor()+ballastStep-1)/ballastStep*ballastStep
	if s.opts.Ballast < 0 || size <= s.ballastBytes && time.Since(s.ballastAt) < ballastEvery {
		return nil
	}
	s.ballastBytes, s.ballastAt = size, time.Now()
	path := filepath.Join(s.dir, ballastFile)
	info, err := os.Stat(path)
	switch {
	case err == nil && (allocated(info) >= size || free-(size-allocated(info)) < s.RequiredFree()),
		err != nil && (!errors.Is(err, fs.ErrNotExist) || free-size < 2*s.minFree(s.floor())):
		return nil
	}
	f, openErr := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if openErr != nil {
		return fmt.Errorf("ballast: %w", openErr)
	}
	failed := errors.Join(s.allocate(f, size), f.Close())
	if failed != nil && err != nil { // a smaller ballast is of use, but an empty one is not
		return fmt.Errorf("ballast %s: %w", path, errors.Join(failed, os.Remove(path)))
	}
	return nil
}

// DropBallast removes the ballast if the disk is too full for any change, so that closing the store
// can flush its memtables. It is created again once there is space. It reports whether it removed
// one.
func (s *Space) DropBallast() (dropped bool, err error) {
	if s.CheckAny() == nil {
		return false, nil
	}
	err = os.Remove(filepath.Join(s.dir, ballastFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// RequiredFree returns the free space at which Check succeeds even after it has failed.
func (s *Space) RequiredFree() int64 { return s.minFree(s.floor()) + s.opts.MinFree/4 }

// Check returns nil if there is free space for more metadata. Otherwise its error wraps ErrNoSpace,
// or ErrDiskFailed if the measurement fails. It costs a few nanoseconds, plus one statfs per
// Refresh.
func (s *Space) Check() error {
	if s.age() >= s.opts.Refresh {
		s.refresh(s.opts.Refresh)
	}
	return loadError(&s.full)
}

// anyRefresh is the maximum age of a measurement for CheckAny. A disk can absorb far less in this
// time than the space that is left when Check starts to refuse.
const anyRefresh = time.Millisecond

// CheckAny is Check for changes that do not grow the metadata, which are allowed down to the
// floor. It uses a measurement that is at most a millisecond old.
func (s *Space) CheckAny() error {
	if oldest := min(anyRefresh, s.opts.Refresh); s.age() >= oldest {
		s.refresh(oldest)
	}
	return loadError(&s.out)
}

// CheckTemporary returns nil if an operation that ultimately shrinks the metadata may write bytes
// more. Like a deletion, such an operation may use most of the space that is reserved for
// deletions.
func (s *Space) CheckTemporary(bytes int64) error {
	_, free, err := s.opts.Usage()
	if err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "disk usage of %s: %v", s.dir, err)
	}
	if keep := s.floor() + s.leastFloor(); free-bytes < keep {
		return dfserr.Errorf(dfserr.ErrNoSpace, "disk of %s has %d MiB free, but %d are needed and %d must remain free%s",
			s.dir, free>>20, bytes>>20, keep>>20, s.advice())
	}
	return nil
}

// Free returns the disk's free space in bytes, or 0 if the measurement fails.
func (s *Space) Free() int64 {
	_, free := s.Usage()
	return free
}

// Usage returns the disk's capacity and free space in bytes, or zeros if the measurement fails.
func (s *Space) Usage() (capacity, free int64) {
	capacity, free, err := s.opts.Usage()
	if err != nil {
		return 0, 0
	}
	return capacity, free
}

// advice tells the operator what to delete to free space, if there is anything.
func (s *Space) advice() string {
	if st := new(unix.Statfs_t); unix.Statfs(s.dir, st) == nil && vfs.InodesPercentOf(st) >= 80 {
		return fmt.Sprintf(" (inodes count as space, and %d%% are used: see 'df -i', and delete other files on that disk)", vfs.InodesPercentOf(st))
	}
	for _, name := range append([]string{ballastFile}, s.opts.Spare...) {
		if path := filepath.Join(s.dir, name); exists(path) {
			return fmt.Sprintf(" (delete %s, which holds no data that is in use)", path)
		}
	}
	return " (free some space on that disk)"
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func loadError(why *atomic.Pointer[error]) error {
	if p := why.Load(); p != nil {
		return *p
	}
	return nil
}

// age returns the age of the current measurement.
func (s *Space) age() time.Duration { return time.Since(s.start) - time.Duration(s.checkedAt.Load()) }

// refresh measures the free space, unless another goroutine has made a recent enough measurement
// while this one waited for the mutex.
func (s *Space) refresh(oldest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.age() < oldest {
		return
	}
	at := time.Since(s.start)
	defer func() { s.checkedAt.Store(int64(at)) }() // only after the result is stored
	_, free, err := s.opts.Usage()
	if err != nil {
		err = dfserr.Errorf(dfserr.ErrDiskFailed, "disk usage of %s: %v", s.dir, err)
		s.full.Store(&err)
		s.out.Store(&err)
		return
	}
	floor := s.floor()
	if free < floor {
		err := dfserr.Errorf(dfserr.ErrNoSpace, "disk of %s has %d MiB free, any change needs %d%s", s.dir, free>>20, floor>>20, s.advice())
		s.out.Store(&err)
	} else {
		s.out.Store(nil)
	}
	_ = s.keepBallast(free) // it tries again after ballastEvery
	need := s.minFree(floor)
	if s.full.Load() != nil {
		need = s.RequiredFree()
	}
	if free >= need {
		s.full.Store(nil)
		return
	}
	err = dfserr.Errorf(dfserr.ErrNoSpace, "disk of %s has %d MiB free, metadata needs %d%s", s.dir, free>>20, need>>20, s.advice())
	s.full.Store(&err)
}

// diskUsage returns the capacity and the free space of dir's disk.
func diskUsage(dir string) (capacity, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("statfs %s: %w", dir, err)
	}
	capacity, free = vfs.Space(&st)
	return capacity, free, nil
}
