package transfer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A sync claims its temporary files, so that a later run can tell whether their writer is alive.
// Before it creates the first, it takes a shared lock on one random byte of the destination's root
// directory. The lock ends with the process, or in a cluster with its session. The files' names
// have a tag that identifies the directory and the byte.

// sessionGrace is how long the lock of a dead process can last: a session's 30 s, and a margin.
const sessionGrace = 40 * time.Second

// claim is a job's view of the locks on its root. A nil claim tags nothing.
type claim struct {
	place     string // identifies the directory, and the cluster or kernel that has its locks
	locks     byteLocks
	ownTag    func() string // takes the lock at its first call; it is "" if that fails
	settledAt time.Time     // from then on, a lock proves that its run was alive when this one began
	living    sync.Map      // the bytes of the runs that were seen at work
	waiting   sync.Once
}

// byteLocks are the locks on the bytes of one directory.
type byteLocks interface {
	take(ctx context.Context, at int64) error
	isTaken(ctx context.Context, at int64) (bool, error)
	close(ctx context.Context)
}

// Claim makes the job claim its temporary files in and below root until Wait. If it cannot, later
// runs leave those files alone. Further calls do nothing.
func (j *Job) Claim(ctx context.Context, root DestEntry) {
	if j.claim != nil {
		return
	}
	c, place := &claim{}, ""
	switch d := root.(type) {
	case remoteDest:
		c.locks, c.settledAt = &clusterLocks{dir: d}, time.Now().Add(sessionGrace)
		place = fmt.Sprintln(j.sh.FS.ClusterID(), d.o.Info.Inode)
	case localDest:
		f, err := d.at.open(os.O_RDONLY|unix.O_DIRECTORY, 0)
		if err != nil {
			return
		}
		// FUSE and NFS keep a directory's locks within one mount of one machine. Either name of the
		// machine may be missing.
		host, _ := os.Hostname()
		machine, _ := os.ReadFile("/etc/machine-id")
		st := d.info.Sys().(*syscall.Stat_t)
		c.locks, place = localLocks{f}, fmt.Sprintln(host, machine, st.Dev, st.Ino)
	}
	c.place = fmt.Sprintf("%08x", dfs.CRC([]byte(place)))
	c.ownTag = sync.OnceValue(func() string {
		at := int64(rand.Int32())
		if c.locks.take(ctx, at) != nil {
			return ""
		}
		return fmt.Sprintf("%s%08x", c.place, at)
	})
	j.claim = c
}

func (c *claim) tag() string {
	if c == nil {
		return ""
	}
	return c.ownTag()
}

func (c *claim) release(ctx context.Context) {
	if c != nil {
		c.locks.close(ctx)
	}
}

// TemporaryName is like the function of that name, but the job claims the result.
func (j *Job) TemporaryName(base string) string { return temporaryName(base, j.claim.tag()) }

// Abandoned reports whether e is certainly a temporary file of a run that has ended. It may wait as
// InUse does.
func (j *Job) Abandoned(ctx context.Context, e DestEntry) bool {
	_, claimed := j.claim.byteOf(e)
	return claimed && !e.Info().Mode.IsDir() && !j.InUse(ctx, e)
}

// byteOf returns the byte whose lock claims e, or false if no run to this root has tagged e.
func (c *claim) byteOf(e DestEntry) (at int64, claimed bool) {
	tag := temporaryEnd.FindStringSubmatch(e.Base())
	if c == nil || tag == nil || tag[1] != c.place {
		return 0, false
	}
	at, _ = strconv.ParseInt(tag[2], 16, 64) // the pattern has checked it
	return at, true
}

// InUse reports whether another run has claimed e, and may be alive. It may wait until sessionGrace
// has passed since Claim.
func (j *Job) InUse(ctx context.Context, e DestEntry) bool {
	c := j.claim
	at, claimed := c.byteOf(e)
	if !claimed {
		return false
	}
	for {
		if taken, err := c.locks.isTaken(ctx, at); !taken || err != nil {
			return err != nil
		}
		if _, living := c.living.Load(at); living || !time.Now().Before(c.settledAt) {
			return true
		}
		c.waiting.Do(func() {
			j.sh.Notify("%s: `%s': waiting up to %v to learn whether its run is alive", j.sh.As, e.Shown(), sessionGrace)
		})
		if async.Sleep(ctx, time.Second) != nil {
			return true
		}
		if now, err := e.Refreshed(ctx); dfserr.IsGone(err) || err == nil && (!now.Exists() || now.Info().Size > e.Info().Size && !e.Info().SizeIsBound) {
			c.living.Store(at, true)
			return true
		}
	}
}

// clusterLocks opens its directory at the first use, because many runs need no lock.
type clusterLocks struct {
	dir  remoteDest
	once sync.Once
	file shell.FileReader
	err  error
}

func (l *clusterLocks) open(ctx context.Context) error {
	l.once.Do(func() { l.file, l.err = l.dir.sh.FS.Open(l.dir.sh.PinnedContext(ctx, l.dir.o), l.dir.o.Path) })
	return l.err
}

func (l *clusterLocks) take(ctx context.Context, at int64) error {
	err := l.open(ctx)
	if err == nil {
		_, err = l.file.TryLockRange(ctx, client.SharedLock, at, at)
	}
	return err
}

func (l *clusterLocks) isTaken(ctx context.Context, at int64) (bool, error) {
	if err := l.open(ctx); err != nil {
		return false, err
	}
	holder, err := l.file.TestLock(ctx, client.LockSpec{Kind: client.ByteRange, Mode: client.ExclusiveLock, First: at, Last: at})
	return holder != nil, err
}

func (l *clusterLocks) close(ctx context.Context) {
	if l.file.File != nil {
		ctx, cancel := CleanupContext(ctx)
		defer cancel()
		_ = l.file.WithContext(ctx).Close() // the lock also ends with the session
	}
}

// localLocks are open file description locks, which outlast the close of other descriptors.
type localLocks struct{ dir *os.File }

func (l localLocks) take(_ context.Context, at int64) error {
	return unix.FcntlFlock(l.dir.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: at, Len: 1})
}

func (l localLocks) isTaken(_ context.Context, at int64) (bool, error) {
	holder := unix.Flock_t{Type: unix.F_WRLCK, Start: at, Len: 1}
	err := unix.FcntlFlock(l.dir.Fd(), unix.F_OFD_GETLK, &holder)
	return holder.Type != unix.F_UNLCK, err
}

func (l localLocks) close(context.Context) { _ = l.dir.Close() } // nothing was written
