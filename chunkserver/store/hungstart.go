package store

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/vfs"
)

// listingProbeInterval is how often a store probes its disks while it lists them.
const listingProbeInterval = 5 * time.Second

// Aside has the disks that have hung while a server started. Only a new store can use them. The
// zero value has none.
type Aside struct {
	Names []string     // It is complete when Open returns.
	calls atomic.Int32 // the running calls of run
}

// Returned reports whether disks are set aside, and no call waits for them any more.
func (a *Aside) Returned() bool { return len(a.Names) > 0 && a.calls.Load() == 0 }

func (a *Aside) has(d Disk) bool { return slices.Contains(a.Names, d.Name) }

// run calls f on a goroutine for which Close does not wait.
func (a *Aside) run(f func()) {
	a.calls.Add(1)
	go func() {
		defer a.calls.Add(-1)
		f()
	}()
}

// Probe sets aside the disks that have not answered AsideAfter after a working one, and returns the
// others. The working one has the server's identity.
func (a *Aside) Probe(ctx context.Context, disks []Disk) ([]Disk, error) {
	if len(disks) == 1 {
		return disks, nil
	}
	type answer struct {
		name  string
		works bool
	}
	var silent []string
	answers := make(chan answer, len(disks))
	for _, d := range disks {
		silent = append(silent, d.Name)
		a.run(func() { answers <- answer{d.Name, works(d)} })
	}
	for late := (<-chan time.Time)(nil); len(silent) > 0; {
		select {
		case got := <-answers:
			silent = slices.DeleteFunc(silent, func(name string) bool { return name == got.name })
			if got.works {
				late = time.After(AsideAfter)
			}
		case <-late:
			a.Names, silent = append(a.Names, silent...), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return slices.DeleteFunc(slices.Clone(disks), a.has), nil
}

// works reports whether a disk is formatted, has not failed, and completes a synced write. It needs
// no lock, and does no harm if it returns late, because it changes only probeFile.
func works(d Disk) bool {
	if _, err := ReadIdentity(d); err != nil {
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

// listDisks lists the locked disks in parallel, and takes those that hang meanwhile out of the
// store. It asks a probe, because a working disk can need minutes for one large directory.
func (s *Store) listDisks(ctx context.Context) (listings []listing) {
	aside, results := s.opts.Aside, make([]listing, len(s.disks))
	var watched []Disk
	var ended []chan struct{}
	for i, d := range s.disks {
		done := make(chan struct{})
		watched, ended = append(watched, d.Disk), append(ended, done)
		go func() {
			defer close(done)
			results[i] = d.list(ctx)
		}()
	}
	for i, d := range s.disks {
		for waiting := true; waiting && !aside.has(d.Disk); {
			select {
			case <-ended[i]:
				waiting = false
			case <-time.After(listingProbeInterval):
				// An interrupted start must not wait for a hung disk either.
				watched, _ = aside.Probe(context.WithoutCancel(ctx), watched)
			}
		}
	}
	locked := s.disks
	s.disks = nil
	for i, d := range locked {
		if aside.has(d.Disk) {
			aside.run(func() { // The listing removes temporary files, so it needs the lock.
				<-ended[i]
				_ = d.unlock.Close()
			})
			continue
		}
		s.disks, listings = append(s.disks, d), append(listings, results[i])
	}
	return listings
}
