package daemon

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
	"dfs/internal/dfs"
)

// This file checks the directories of a starting server that hold no replicas. datadirs.go has the
// others.

// masterDirs checks the directories of a starting master.
type masterDirs struct {
	*config.Master
	record *volume.Record
	log    hclog.Logger
}

// check refuses the bare mount point of an absent disk, and directories that lack a required
// encryption. Only the disk for backups may be absent. It returns the directories for the master's
// report.
func (m masterDirs) check() ([]dfs.Directory, error) {
	dirs := []dfs.Directory{{Use: dfs.UseMetadata, Path: m.Dir}}
	if m.BackupDir != "" {
		dirs = append(dirs, dfs.Directory{Use: dfs.UseBackups, Path: m.BackupDir})
	}
	if m.AuditLog != "" {
		dirs = append(dirs, dfs.Directory{Use: dfs.UseAuditLog, Path: filepath.Dir(m.AuditLog)})
	}
	if err := m.use(m.Dir); err != nil { // without a timeout
		return nil, err
	}
	absent := make([]error, len(dirs))
	var inspections sync.WaitGroup
	for i := range dirs {
		inspections.Go(func() { dirs[i].Volume, absent[i] = m.inspectBriefly(dirs[i].Path) })
	}
	inspections.Wait()
	required := m.RequireEncryption == "on"
	for i, d := range dirs {
		switch {
		case absent[i] != nil && (required || d.Use != dfs.UseBackups):
			return nil, absent[i]
		case absent[i] != nil:
			m.log.Warn("this master writes no backups until their disk is there", "error", absent[i])
		case required && !d.Encryption.Encrypted():
			return nil, errors.New(unencryptedText(d.Path, d.Encryption))
		}
	}
	return append(dirs, keyDirs(m.TLSDir, m.EncryptionSettings, m.log)...), nil
}

// use returns an error if the disk of a directory is absent. Otherwise it records that disk.
func (m masterDirs) use(dir string) error {
	if err := checkPresent(m.record, dir); err != nil {
		return err
	}
	remember(m.record, dir, m.log)
	return nil
}

// inspectionTimeout keeps a hung file server with the backups from holding up a master's start.
const inspectionTimeout = 10 * time.Second

// inspectBriefly returns what lies below a directory, or the error of use.
func (m masterDirs) inspectBriefly(dir string) (dfs.Volume, error) {
	var found dfs.Volume
	done := make(chan error, 1)
	go func() {
		err := m.use(dir)
		found = volume.Inspect(dir, m.EncryptedDirs)
		done <- err
	}()
	unknown := dfs.Volume{Encryption: dfs.EncryptionUnknown}
	select {
	case err := <-done:
		if err != nil {
			return unknown, err
		}
		return found, nil
	case <-time.After(inspectionTimeout):
		return unknown, nil
	}
}

// checkPresent returns an error if the disk of a directory is not mounted or not unlocked.
func checkPresent(record *volume.Record, dir string) error {
	if err := record.Check(dir); err != nil {
		return err
	}
	if volume.Locked(dir) {
		return fmt.Errorf("%s is encrypted and locked: unlock it", dir)
	}
	return nil
}

// keyDirs describes a server's tls_dir, if it has one. It lies on the system's disk by default,
// which few sites encrypt, so require_encryption only warns of it.
func keyDirs(tlsDir string, s config.EncryptionSettings, log hclog.Logger) []dfs.Directory {
	if tlsDir == "" {
		return nil
	}
	d := dfs.Directory{Use: dfs.UseKeys, Path: tlsDir, Volume: volume.Inspect(tlsDir, s.EncryptedDirs)}
	if s.RequireEncryption == "on" && !d.Encryption.Encrypted() {
		log.Warn("tls_dir is not known to be encrypted; anyone with its disk has this server's keys", "tls_dir", tlsDir)
	}
	return []dfs.Directory{d}
}

// unencryptedText says why require_encryption refuses a directory.
func unencryptedText(dir string, e dfs.Encryption) string {
	state := "is not encrypted"
	if e == dfs.EncryptionUnknown {
		state = "is not known to be encrypted"
	}
	return fmt.Sprintf("require_encryption is on, but %s %s: put it on LUKS or fscrypt, or list it in encrypted_dirs if something else encrypts it", dir, state)
}

// remember records a directory's file system. The server can do without that.
func remember(record *volume.Record, dir string, log hclog.Logger) {
	if err := record.Remember(dir); err != nil {
		log.Warn("cannot record the directory's mount point; the next start may not notice if its disk is absent", "dir", dir, "error", err)
	}
}
