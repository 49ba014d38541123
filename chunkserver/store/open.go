package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// listing is what one disk holds when the store is opened.
type listing struct {
	files []listedFile
	packs []*pack   // the latest first
	boot  string    // the id in its bootFile, or ""
	dead  *deadList // or nil
	marks []byte    // the contents of its savedMarksFile
}

// listedFile is a replica's log in a file of its own.
type listedFile struct {
	id       dfs.ChunkID
	bytes    int64
	modified int64 // in nanoseconds since 1970
}

// openDisks checks, locks and lists the disks in parallel, and adds their replicas in the order of
// the disks. After an error the caller must close the store.
func (s *Store) openDisks(ctx context.Context, configs []Disk) error {
	disks, err := s.identifyDisks(configs)
	if err != nil {
		return err
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	listings := make([]listing, len(configs))
	usable, err := s.opts.Aside.Each(configs, func(i int) (err error) {
		if listings[i], err = disks[i].open(ctx); err != nil && !damaged(err) {
			abort(err) // the other listings could take minutes
		}
		return err
	}, func(i int) { _ = disks[i].unlock.Close() })
	files := 0
	for _, i := range usable {
		disks[i].budget = s.budgetFor(configs[i].Device)
		s.disks = append(s.disks, disks[i])
		files += len(listings[i].files)
	}
	if err != nil {
		return err
	}
	for _, cfg := range configs {
		if why := s.opts.Aside.why[cfg.Name]; why != nil {
			s.logger.Error("disk is unusable", "disk", cfg.Name, "error", why)
			s.unopened = append(s.unopened, DiskUsage{Name: cfg.Name, Failed: why, Volume: cfg.Volume})
		}
	}
	s.replicas = make(map[dfs.ChunkID]*Replica, files)
	for _, i := range usable {
		d := disks[i]
		for _, f := range listings[i].files {
			s.addFile(d, f, listings[i].dead)
		}
		d.sortUncounted()
		for _, k := range listings[i].packs {
			d.packs.addReplicas(k, listings[i].dead)
		}
	}
	for _, i := range usable {
		disks[i].loadSavedMarks(listings[i].marks)
		disks[i].adoptBootID(listings[i].boot)
	}
	s.findFragments()
	return nil
}

// identifyDisks checks that the disks belong to this store. The result has nil for each disk that
// is set aside.
func (s *Store) identifyDisks(configs []Disk) ([]*disk, error) {
	ids, layouts := make([]Identity, len(configs)), make([]int, len(configs))
	usable, err := s.opts.Aside.Each(configs, func(i int) (err error) {
		ids[i], layouts[i], err = readIdentity(configs[i])
		return err
	}, nil)
	if err != nil {
		return nil, err
	}
	disks := make([]*disk, len(configs))
	for _, i := range usable {
		cfg, id := configs[i], ids[i]
		s.cluster, s.server = cmp.Or(s.cluster, id.Cluster), cmp.Or(s.server, id.Server)
		if id.Cluster != s.cluster {
			return nil, dfserr.Errorf(dfserr.ErrWrongCluster,
				"disk %s belongs to cluster %v, not %v: correct the list of disks, or use an empty directory",
				cfg.Name, id.Cluster, s.cluster)
		}
		if id.Server != s.server {
			return nil, dfserr.Errorf(dfserr.ErrServerConflict,
				"disk %s belongs to chunkserver %v, not %v: correct the list of disks, or use an empty directory", cfg.Name, id.Server, s.server)
		}
		d := &disk{Disk: cfg, s: s, id: id.Disk, layout: layouts[i], logger: s.logger, syncing: make(chan struct{}, 1)}
		d.packs, d.long = newPacks(d), map[*Replica]int64{}
		d.wasteful, d.spaceWanted, d.savedAt = map[*Replica]time.Time{}, make(chan struct{}, 1), time.Now()
		disks[i] = d
	}
	return disks, nil
}

// open locks the disk and lists it. It changes nothing that the disk shares with others, so it may
// end late. Errors that wrap ErrDiskFailed are about the hardware.
func (d *disk) open(ctx context.Context) (l listing, err error) {
	if d.unlock, err = lockDisk(d.Disk); err != nil {
		return l, err
	}
	if err = d.prepare(); err == nil {
		l, err = d.list(ctx)
	}
	if err != nil {
		err = errors.Join(err, d.unlock.Close())
	}
	return l, err
}

// prepare reads the size and the markers of a locked disk, and creates its missing directories.
func (d *disk) prepare() error {
	capacity, _, err := d.measure()
	if err != nil && d.s.opts.Reserve == 0 {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: capacity: %v", d.Name, err)
	}
	d.reserve = max(0, cmp.Or(d.s.opts.Reserve, DefaultReserve(capacity)))
	d.masterIndex.Store(uint64(d.readMasterIndex()))
	d.bare.Store(d.Unmounted && d.markedBare())
	d.marked = map[string][]dfs.ChunkID{lostDir: d.listMarks(lostDir), tornDir: d.listMarks(tornDir)}
	if err := d.loadFailureMarker(); err != nil {
		return diskError(d.Disk, "read", err)
	}
	if d.Refusal != nil {
		d.logger.Error("disk takes no new data", "disk", d.Name, "reason", dfserr.Words(d.Refusal))
	}
	if d.failed() == nil {
		if err := layOut(d.Disk); err != nil {
			return diskError(d.Disk, "create directories on", err)
		}
	}
	return nil
}

// list reads the disk's directories, the tables of its packs, its boot id and its saved counts.
func (d *disk) list(ctx context.Context) (l listing, err error) {
	for i := range 256 {
		if ctx.Err() != nil {
			return listing{}, context.Cause(ctx)
		}
		dir := fmt.Sprintf("%s/%02x", chunksDir, i)
		entries, err := d.FS.ReadDir(dir)
		if err != nil {
			return listing{}, diskError(d.Disk, "list", err)
		}
		d.s.opts.Listed.Add(1)
		for _, e := range entries {
			d.s.opts.Listed.Add(1)
			if f, ok := d.listFile(dir, e); ok {
				l.files = append(l.files, f)
			}
		}
	}
	l.boot, l.marks, l.dead = d.readBootID(), d.readSavedMarks(), d.readDeadList()
	l.packs, err = d.packs.load()
	return l, err
}

// listFile reports whether a file of a chunk directory is a replica. It removes a temporary file.
func (d *disk) listFile(dir string, e fs.DirEntry) (listedFile, bool) {
	name := e.Name()
	if strings.HasSuffix(name, copySuffix) || strings.HasSuffix(name, compactSuffix) || strings.HasSuffix(name, newSuffix) {
		// Left by an unfinished copy, compaction or unpacking. It does no harm if the removal
		// fails.
		if err := d.FS.Remove(dir + "/" + name); err != nil {
			d.logger.Warn("cannot remove unfinished copy", "disk", d.Name, "file", dir+"/"+name, "error", err)
		}
		return listedFile{}, false
	}
	id, err := dfs.ParseChunkID(name)
	if err != nil || id == 0 || !e.Type().IsRegular() || chunkDir(id) != dir {
		d.logger.Warn("ignoring file that is not a replica", "disk", d.Name, "file", dir+"/"+name)
		return listedFile{}, false
	}
	f := listedFile{id: id}
	if info, err := e.Info(); err == nil { // otherwise the first use reports the error
		f.bytes, f.modified = info.Size(), info.ModTime().UnixNano()
		d.freeLeftover(dir+"/"+name, info)
	}
	return f, true
}

// addFile adds a listed file as a replica, or as a duplicate of one on an earlier disk.
func (s *Store) addFile(d *disk, f listedFile, saved *deadList) {
	d.hadReplicas = true
	if other := s.replicas[f.id]; other != nil && other.disk.failed() == nil {
		other.addDuplicate(place{d: d})
		return
	}
	r := &Replica{s: s, id: f.id, disk: d}
	r.setBytes(f.bytes)
	s.putLocked(r)
	d.recallDead(r, f.modified, saved)
}
