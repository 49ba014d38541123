package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// listing is what one disk holds when the store is opened.
type listing struct {
	files []listedFile
	packs []*pack // the latest first
	err   error
}

// listedFile is a replica's log in a file of its own.
type listedFile struct {
	id       dfs.ChunkID
	bytes    int64
	modified int64 // in nanoseconds since 1970
}

// openDisks locks and checks the disks, lists them in parallel, and adds their replicas in the
// order of the disks. After an error the caller must close the store.
func (s *Store) openDisks(ctx context.Context, configs []Disk) error {
	var broken error
	skip := func(name string, err error) {
		s.logger.Error("disk is unusable", "disk", name, "error", err)
		s.unopened = append(s.unopened, DiskUsage{Name: name, Failed: err})
		broken = err
	}
	for _, cfg := range configs {
		switch d, err := s.openDisk(cfg); {
		case err == nil:
			s.disks = append(s.disks, d)
		case errors.Is(err, dfserr.ErrDiskFailed):
			skip(cfg.Name, err)
		default:
			return err
		}
	}
	listings := s.listDisks(ctx)
	for _, name := range s.opts.Aside.Names {
		skip(name, errAside(name))
	}
	files := 0
	for _, l := range listings {
		if l.err != nil && !errors.Is(l.err, dfserr.ErrDiskFailed) {
			return l.err
		}
		files += len(l.files)
	}
	s.replicas = make(map[dfs.ChunkID]*Replica, files)
	locked := s.disks
	s.disks = nil
	for i, d := range locked {
		l := listings[i]
		if l.err != nil {
			skip(d.Name, errors.Join(l.err, d.unlock.Close()))
			continue
		}
		s.disks = append(s.disks, d)
		for _, f := range l.files {
			s.addFile(d, f)
		}
		d.sortUnchecked()
		for _, k := range l.packs {
			d.packs.addReplicas(k)
		}
	}
	if len(s.disks) == 0 {
		return broken
	}
	for _, d := range s.disks {
		d.loadBootID()
	}
	s.findFragments()
	return nil
}

// openDisk locks and checks one disk. Errors that wrap ErrDiskFailed are about the hardware.
func (s *Store) openDisk(cfg Disk) (*disk, error) {
	id, layout, err := readIdentity(cfg)
	if err != nil {
		return nil, err
	}
	unlock, err := lockDisk(cfg)
	if err != nil {
		return nil, err
	}
	d := &disk{Disk: cfg, s: s, id: id.Disk, layout: layout, reserve: s.opts.Reserve, logger: s.logger, unlock: unlock, syncing: make(chan struct{}, 1)}
	d.packs, d.long = newPacks(d), map[*Replica]int64{}
	d.budget = s.budgetFor(cfg.Device)
	if d.reserve == 0 {
		capacity, _, err := cfg.FS.Usage()
		if err != nil {
			return nil, errors.Join(dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: capacity: %v", cfg.Name, err), unlock.Close())
		}
		d.reserve = DefaultReserve(capacity)
	}
	d.reserve = max(0, d.reserve)
	d.masterIndex.Store(uint64(d.readMasterIndex()))
	d.bare.Store(d.Unmounted && d.markedBare())
	if err := s.admit(d, id); err != nil {
		return nil, errors.Join(err, unlock.Close())
	}
	return d, nil
}

// admit checks that a locked disk belongs to this store, and creates its missing directories.
func (s *Store) admit(d *disk, id Identity) error {
	if s.cluster == 0 {
		s.cluster = id.Cluster
	}
	if s.server == 0 {
		s.server = id.Server
	}
	if id.Cluster != s.cluster {
		return dfserr.Errorf(dfserr.ErrWrongCluster,
			"disk %s belongs to cluster %v, not %v: correct the list of disks, or use an empty directory",
			d.Name, id.Cluster, s.cluster)
	}
	if id.Server != s.server {
		return dfserr.Errorf(dfserr.ErrServerConflict,
			"disk %s belongs to chunkserver %v, not %v: correct the list of disks, or use an empty directory", d.Name, id.Server, s.server)
	}
	if err := d.loadFailureMarker(); err != nil {
		return diskError(d.Disk, "read", err)
	}
	if d.failed() == nil {
		if err := layOut(d.Disk); err != nil {
			return diskError(d.Disk, "create directories on", err)
		}
	}
	return nil
}

// list reads the disk's directories and the tables of its packs. It changes nothing that the disk
// shares with others.
func (d *disk) list(ctx context.Context) (l listing) {
	for i := range 256 {
		if err := ctx.Err(); err != nil {
			return listing{err: err}
		}
		dir := fmt.Sprintf("%s/%02x", chunksDir, i)
		entries, err := d.FS.ReadDir(dir)
		if err != nil {
			return listing{err: diskError(d.Disk, "list", err)}
		}
		d.s.opts.Listed.Add(1)
		for _, e := range entries {
			d.s.opts.Listed.Add(1)
			if f, ok := d.listFile(dir, e); ok {
				l.files = append(l.files, f)
			}
		}
	}
	l.packs, l.err = d.packs.load()
	return l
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
func (s *Store) addFile(d *disk, f listedFile) {
	d.hadReplicas = true
	if other := s.replicas[f.id]; other != nil && other.disk.failed() == nil {
		other.addDuplicate(place{d: d})
		return
	}
	r := &Replica{s: s, id: f.id, disk: d}
	r.setBytes(f.bytes)
	s.putLocked(r)
	d.noteUnchecked(r, f)
}
