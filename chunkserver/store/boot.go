package store

import (
	"errors"
	"slices"

	"dfs/internal/vfs"
)

// bootFile tells a power failure from a restart and from a clean reboot. While the store is open,
// it holds the machine's boot id from when the masters last knew of all its unsynced data. A Close
// that has synced everything replaces the current id by cleanStop, and Open puts the next one in
// its place before any log is written. An earlier id stays until PersistBootID, so that a clean
// stop hides no power failure.
const (
	bootFile   = "boot"
	bootLayout = "dfs-chunkserver-boot 1\nrun %s\n"
	cleanStop  = "stopped"
)

// Rebooted reports whether the machine may have rebooted with unsynced data since PersistBootID. If
// so, any log may have lost its end.
func (s *Store) Rebooted() bool {
	return slices.ContainsFunc(s.disks, func(d *disk) bool { return d.failed() == nil && !d.hasBootID.Load() })
}

// PersistBootID records that no data lost in a power failure is missing any more.
func (s *Store) PersistBootID() error {
	return s.writeMarkers(bootFile, (*disk).bootMarker, func(d *disk) { d.hasBootID.Store(d.FS.Boot() != "") })
}

func (d *disk) bootMarker() []byte { return encodeMarker(bootLayout, d.FS.Boot()) }

// readBootID returns the id in bootFile, or "" if the disk has failed or has no intact one.
func (d *disk) readBootID() (id string) {
	if d.failed() != nil || !d.readMarker(bootFile, bootLayout, &id) {
		return ""
	}
	return id
}

// adoptBootID takes a result of readBootID, and takes back the record of a clean stop.
func (d *disk) adoptBootID(id string) {
	if id == cleanStop {
		d.call(d.endCleanStop)
	} else {
		d.hasBootID.Store(id != "" && id == d.FS.Boot())
	}
}

// endCleanStop replaces cleanStop by the boot id. If the disk has no space for that, it removes the
// file, which would hide the next power failure.
func (d *disk) endCleanStop() {
	d.markerMu.Lock()
	defer d.markerMu.Unlock()
	if vfs.WriteFile(d.FS, bootFile, d.bootMarker(), 0o644) == nil {
		d.hasBootID.Store(true)
	} else if err := errors.Join(d.FS.Remove(bootFile), d.FS.SyncDir(".")); err != nil {
		_ = d.markFailed("remove "+bootFile, err) // the next heartbeat reports it
	}
}

// recordCleanStop syncs the disks, and records that a reboot loses nothing, unless any disk may
// lack data or cannot sync. All logs are closed.
//
// Syncing each log would not do for a disk without SyncAll. Its file system may also ignore the
// sync of a directory, as mergerfs does. A power failure could then undo endCleanStop, and the
// record would hide the loss.
func (s *Store) recordCleanStop() {
	if slices.ContainsFunc(s.disks, func(d *disk) bool { return !d.hasBootID.Load() || d.failed() != nil || d.hung() }) {
		return
	}
	err := s.onAllDisks((*disk).syncAll)
	for _, d := range s.disks {
		if err == nil {
			err = vfs.WriteFile(d.FS, bootFile, encodeMarker(bootLayout, cleanStop), 0o644)
		}
	}
	if err != nil {
		s.logger.Warn("cannot record the clean stop; a reboot will count as a power failure", "error", err)
	}
}
