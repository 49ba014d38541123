package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// startProbeInterval is how often a starting server probes its disks while it waits for one.
const startProbeInterval = 5 * time.Second

// Aside has the disks that have hung or failed while a server started. They take no part in the
// later steps of that start, and only a new store can use them. The zero value has none.
type Aside struct {
	Names  []string     // those that have hung; it is complete when Open returns
	Logger hclog.Logger // if not nil, it is told for which disks the start waits
	// Open returns a disk that was given only by its name. Probe calls it, because even opening a
	// directory can hang.
	Open func(name string) (Disk, error)

	why   map[string]error // the error of each of the disks
	calls atomic.Int32     // the running calls of run
}

// Returned reports whether disks have hung, and no call waits for them any more.
func (a *Aside) Returned() bool { return len(a.Names) > 0 && a.calls.Load() == 0 }

// Has reports whether a disk is among them.
func (a *Aside) Has(name string) bool { return a.why[name] != nil }

// damaged reports whether an error of the start is about a disk, and not about the configuration. A
// directory that the server may not write is usually the bare mount point of an absent disk.
func damaged(err error) bool {
	return errors.Is(err, dfserr.ErrDiskFailed) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrPermission)
}

// note sets a disk aside if err says that it is damaged, and returns any other error.
func (a *Aside) note(name string, err error) error {
	if !damaged(err) {
		return err
	}
	if a.why == nil {
		a.why = map[string]error{}
	}
	a.why[name] = err
	return nil
}

func (a *Aside) log(level hclog.Level, message string, disks []string) {
	if a.Logger != nil {
		a.Logger.Log(level, message, "disks", slices.Clone(disks))
	}
}

// run calls f on a goroutine for which Close does not wait.
func (a *Aside) run(f func()) {
	a.calls.Add(1)
	go func() {
		defer a.calls.Add(-1)
		f()
	}()
}

// Probe opens the disks that need it, and returns all. It sets aside those that have not answered
// AsideAfter after a working one. The working one has the server's identity.
func (a *Aside) Probe(ctx context.Context, disks []Disk) ([]Disk, error) {
	if len(disks) == 1 { // the server cannot do without it
		d, err := a.opened(disks[0])
		return []Disk{d}, err
	}
	type answer struct {
		index int
		disk  Disk
		works bool
		err   error
	}
	var silent []string
	answers := make(chan answer, len(disks))
	for i, d := range disks {
		if !a.Has(d.Name) {
			silent = append(silent, d.Name)
			a.run(func() {
				d, err := a.opened(d)
				answers <- answer{i, d, err == nil && works(d), err}
			})
		}
	}
	disks = slices.Clone(disks)
	overdue := time.After(hungAfter)
	for late := (<-chan time.Time)(nil); len(silent) > 0; {
		select {
		case got := <-answers:
			name := disks[got.index].Name
			silent = slices.DeleteFunc(silent, func(other string) bool { return other == name })
			if got.err == nil {
				disks[got.index] = got.disk
			} else if err := a.note(name, got.err); err != nil {
				return nil, err
			}
			if got.works {
				late = time.After(AsideAfter)
			}
		case <-overdue:
			a.log(hclog.Warn, "the start waits for disks that do not answer", silent)
		case <-late:
			for _, name := range silent {
				_ = a.note(name, errAside(name))
			}
			a.Names, silent = append(a.Names, silent...), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return disks, nil
}

// opened returns the disk with its file system.
func (a *Aside) opened(d Disk) (Disk, error) {
	if d.FS != nil {
		return d, nil
	}
	return a.Open(d.Name)
}

// works reports whether a disk is formatted, has not failed, and completes a synced write. It needs
// no lock, and does no harm if it returns late, because it changes only probeFile.
func works(d Disk) bool {
	if _, err := ReadIdentity(d); err != nil {
		if errors.Is(err, dfserr.ErrNotExist) && checkEmpty(d) == nil {
			_ = (&disk{Disk: d}).probe() // this shows whether its format would hang
		}
		return false
	}
	marker, err := d.FS.OpenFile(failedFile, os.O_RDONLY, 0)
	if err == nil { // A failed disk takes no write, so this read shows whether it hangs.
		defer marker.Close()
		vfs.DropCache(marker)
		_, _ = marker.ReadAt(make([]byte, 1), 0)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	err = (&disk{Disk: d}).probe()
	return err == nil || vfs.IsNoSpace(err)
}

// Each does one step of a start: it calls step with the index of each disk that is not set aside,
// in parallel. It sets aside those in which step finds damage, and those that hang. Only a probe
// can tell that, because a working disk can need minutes for one large directory.
//
// Each returns the indexes for which step has succeeded. The other calls may still be running, and
// undo, unless it is nil, follows each that succeeds after all. The error is the first other one of
// step, or says why no disk is left.
func (a *Aside) Each(disks []Disk, step func(i int) error, undo func(i int)) (usable []int, err error) {
	errs, ended := make([]error, len(disks)), make([]chan struct{}, len(disks))
	for i, d := range disks {
		if !a.Has(d.Name) {
			ended[i] = make(chan struct{})
			go func() {
				defer close(ended[i])
				errs[i] = step(i)
			}()
		}
	}
	a.awaitSteps(disks, ended)
	var failures []error
	for i, d := range disks {
		switch {
		case ended[i] == nil:
		case a.Has(d.Name):
			a.run(func() {
				if <-ended[i]; errs[i] == nil && undo != nil {
					undo(i)
				}
			})
		case errs[i] == nil:
			usable = append(usable, i)
		default:
			err = cmp.Or(err, a.note(d.Name, errs[i]))
		}
		failures = append(failures, a.why[d.Name])
	}
	if err == nil && len(usable) == 0 {
		err = errors.Join(failures...)
	}
	return usable, err
}

// awaitSteps waits until each disk's step has ended, or the disk is set aside. Even an interrupted
// start must know that.
func (a *Aside) awaitSteps(disks []Disk, ended []chan struct{}) {
	ctx, loggedAt := context.Background(), time.Now()
	for {
		var busy []string
		var first chan struct{}
		for i, d := range disks {
			if !a.Has(d.Name) && !isClosed(ended[i]) {
				busy, first = append(busy, d.Name), cmp.Or(first, ended[i])
			}
		}
		if first == nil {
			return
		}
		if time.Since(loggedAt) >= time.Minute {
			a.log(hclog.Info, "the start waits for disks that are still being read", busy)
			loggedAt = time.Now()
		}
		if over, _ := async.WaitFor(ctx, first, startProbeInterval); !over {
			_, _ = a.Probe(ctx, disks) // the disks are open, so it cannot fail
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
