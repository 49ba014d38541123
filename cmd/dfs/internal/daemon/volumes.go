package daemon

import (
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

// checkMasterDirs refuses the bare mount point of a master's disk, and directories that lack a
// required encryption. It returns the directories for the master's report.
func checkMasterDirs(s *config.Master, log hclog.Logger) ([]dfs.Directory, error) {
	record, err := volume.LoadRecord(s.TLSDir, "master")
	if err == nil {
		err = record.Check(s.Dir)
	}
	if err != nil {
		return nil, err
	}
	if volume.Locked(s.Dir) {
		return nil, fmt.Errorf("%s is encrypted and locked: unlock it, and start the master again", s.Dir)
	}
	dirs := []dfs.Directory{{Use: dfs.UseMetadata, Path: s.Dir}}
	if s.BackupDir != "" {
		dirs = append(dirs, dfs.Directory{Use: dfs.UseBackups, Path: s.BackupDir})
	}
	if s.AuditLog != "" {
		dirs = append(dirs, dfs.Directory{Use: dfs.UseAuditLog, Path: filepath.Dir(s.AuditLog)})
	}
	var inspections sync.WaitGroup
	for i := range dirs {
		inspections.Go(func() { dirs[i].Volume = inspectBriefly(dirs[i].Path, s.EncryptedDirs) })
	}
	inspections.Wait()
	for _, d := range dirs {
		if s.RequireEncryption == "on" && !d.Encryption.Encrypted() {
			return nil, fmt.Errorf("%s", unencryptedText(d.Path, d.Encryption))
		}
	}
	remember(record, s.Dir, log)
	return append(dirs, keyDirs(s.TLSDir, s.EncryptionSettings, log)...), nil
}

// keyDirs describes a server's tls_dir, if it has one. It lies on the system's disk by default,
// which few sites encrypt, so require_encryption only warns of it.
func keyDirs(tlsDir string, s config.EncryptionSettings, log hclog.Logger) []dfs.Directory {
	if tlsDir == "" {
		return nil
	}
	d := dfs.Directory{Use: dfs.UseKeys, Path: tlsDir, Volume: volume.Inspect(tlsDir, s.EncryptedDirs)}
	if s.RequireEncryption == "on" && !d.Encryption.Encrypted() {
		log.Warn("tls_dir is not known to be encrypted; whoever gets its disk gets this server's keys", "tls_dir", tlsDir)
	}
	return []dfs.Directory{d}
}

// inspectionTimeout keeps a hung file server with the backups from holding up a master's start.
const inspectionTimeout = 10 * time.Second

func inspectBriefly(dir string, declared []string) dfs.Volume {
	found := make(chan dfs.Volume, 1)
	go func() { found <- volume.Inspect(dir, declared) }()
	select {
	case v := <-found:
		return v
	case <-time.After(inspectionTimeout):
		return dfs.Volume{Encryption: dfs.EncryptionUnknown}
	}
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
