package testcluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// watchedServer is what the invariants know of a chunkserver's disks, which they read as
// docs/format describes them. It outlives the server's processes. invariants.mu guards it.
type watchedServer struct {
	server  dfs.ServerID // 0 until the disks are formatted
	rack    string
	machine string
	disks   []store.Disk // as of the last start

	lostAt   dfs.Index // of the last command before the server has last lost data
	logs     map[dfs.ChunkID]*watchedLog
	unsynced map[diskFile]bool           // the logs that were installed since the last sync of their directory
	needed   map[dfs.ChunkID]bool        // the listed logs that the server is known to have stored
	former   map[dfs.ChunkID]*formerCopy // those that are no longer listed
}

// watchedLog is what has happened to the files of one replica or fragment.
type watchedLog struct {
	syncedAt dfs.Index // of the last command before their last sync
	unread   bool      // nothing has read the log since it was installed as a whole
	removed  bool      // the server has removed one of them
}

type diskFile struct{ disk, name string }

// watchServer has a starting chunkserver show its disk operations.
func (v *invariants) watchServer(i int, c *chunkserver.Config) {
	v.mu.Lock()
	defer v.mu.Unlock()
	s := v.servers[i]
	if s == nil {
		s = &watchedServer{}
		s.forgetLogs(0)
		v.servers[i] = s
	}
	s.machine, _, _ = strings.Cut(cmp.Or(c.Advertise, c.Listen), ":")
	s.rack, s.disks = c.Rack, slices.Clone(c.Disks)
	for n, d := range s.disks {
		watched := vfstest.NewInject(d.FS)
		watched.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			v.beforeOp(s, d, op)
			return nil
		})
		c.Disks[n].FS = watched
	}
}

// beforeOp records a disk operation, and checks it if it deletes a log.
func (v *invariants) beforeOp(s *watchedServer, d store.Disk, op vfstest.Op) {
	v.mu.Lock()
	defer v.mu.Unlock()
	name, _, _ := strings.Cut(op.Name, " ")
	final, suffix, _ := strings.Cut(name, ".") // a log stays open under its temporary name
	file := diskFile{d.Name, final}
	switch {
	case op.Kind == vfstest.OpSyncDir:
		maps.DeleteFunc(s.unsynced, func(f diskFile, _ bool) bool { return f.disk == d.Name && path.Dir(f.name) == name })
	case op.Kind == vfstest.OpSyncAll:
		maps.DeleteFunc(s.unsynced, func(f diskFile, _ bool) bool { return f.disk == d.Name })
		for _, l := range s.logs {
			l.syncedAt = v.index
		}
	case strings.HasPrefix(name, "packs/") && suffix == "" && (op.Kind == vfstest.OpRemove || op.Kind == vfstest.OpSync):
		slots, _ := readPackTable(d.FS, name) // an unreadable table shows no deletion
		for id, live := range slots {
			if !live || op.Kind == vfstest.OpRemove {
				v.checkRemoval(s, id, file)
			}
		}
	case strings.HasPrefix(name, "chunks/") && len(final) == len("chunks/hh/0123456789abcdef"):
		id, _ := dfs.ParseChunkID(path.Base(final)) // any other name gives 0
		switch l := s.log(id); {
		case op.Kind == vfstest.OpSync:
			l.syncedAt = v.index
		case op.Kind == vfstest.OpRead:
			l.unread = false
		case op.Kind == vfstest.OpRename && suffix == "copy":
			l.unread = true
			delete(s.former, id)  // it may be another fragment now
			if s.lacks(id, nil) { // otherwise this may be a duplicated call, whose twin has ended
				s.unsynced[file] = true
			}
		case op.Kind == vfstest.OpRemove && suffix == "":
			v.checkRemoval(s, id, file)
		}
	}
}

// checkRemoval lets a needed log leave a file only if it has moved to another one.
func (v *invariants) checkRemoval(s *watchedServer, id dfs.ChunkID, from diskFile) {
	s.log(id).removed = true
	if s.needed[id] && s.lacks(id, &from) {
		delete(s.needed, id)
		v.violated(id, "server %s deletes a listed log from %s", s.id(), from.name)
	}
	if s.former[id] != nil && s.lacks(id, &from) {
		v.checkSurvival(s, id)
		delete(s.former, id)
	}
}

func (s *watchedServer) id() dfs.ServerID {
	if s.server == 0 {
		identity, _ := store.ReadIdentity(s.disks[0]) // no record lists a server without one
		s.server = identity.Server
	}
	return s.server
}

func (s *watchedServer) log(id dfs.ChunkID) *watchedLog {
	if s.logs[id] == nil {
		s.logs[id] = &watchedLog{}
	}
	return s.logs[id]
}

func (s *watchedServer) forgetLogs(at dfs.Index) {
	s.lostAt, s.logs, s.unsynced, s.needed = at, map[dfs.ChunkID]*watchedLog{}, map[diskFile]bool{}, map[dfs.ChunkID]bool{}
	s.former = map[dfs.ChunkID]*formerCopy{}
}

// durableSince reports whether the server has synced a log since the commit of a version, and its
// directory since it has installed the log.
func (s *watchedServer) durableSince(id dfs.ChunkID, version dfs.Version) bool {
	return s.log(id).syncedAt >= dfs.Index(version) &&
		!slices.ContainsFunc(s.disks, func(d store.Disk) bool { return s.unsynced[diskFile{d.Name, logFile(id)}] })
}

// lacks reports whether it is certain that no file of the server has a log, other than except. A
// disk that cannot be read may have any.
func (s *watchedServer) lacks(id dfs.ChunkID, except *diskFile) bool {
	for _, d := range s.disks {
		counts := func(name string) bool { return except == nil || *except != diskFile{d.Name, name} }
		if _, err := d.FS.Stat(logFile(id)); counts(logFile(id)) && !errors.Is(err, fs.ErrNotExist) {
			return false
		}
		packs, _ := d.FS.ReadDir("packs") // the first pack creates the directory
		for _, e := range slices.Backward(packs) {
			if name := "packs/" + e.Name(); counts(name) && path.Ext(name) == "" {
				if slots, err := readPackTable(d.FS, name); err != nil || slots[id] {
					return false
				}
			}
		}
	}
	return true
}

// readPackTable returns the logs in a pack's first table, and false for those marked as removed.
func readPackTable(disk vfs.FS, name string) (map[dfs.ChunkID]bool, error) {
	const headerBytes, slotBytes = 64, 20
	f, err := disk.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	le, header := binary.LittleEndian, make([]byte, headerBytes)
	if _, err := f.ReadAt(header, 0); err != nil {
		return nil, err
	}
	seed := dfs.CRC(header[:60])
	if seed != le.Uint32(header[60:]) {
		return nil, fmt.Errorf("the header of %s is damaged", name)
	}
	slots, slot := map[dfs.ChunkID]bool{}, make([]byte, slotBytes)
	for i := range le.Uint32(header[12:]) {
		if _, err := f.ReadAt(slot, int64(headerBytes+i*slotBytes)); err != nil {
			return nil, err
		}
		crc := dfs.UpdateCRC(dfs.UpdateCRC(seed, le.AppendUint32(nil, i)), slot[:16])
		slots[dfs.ChunkID(le.Uint64(slot))] = le.Uint32(slot[16:]) != ^crc
	}
	return slots, nil
}
