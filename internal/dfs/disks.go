package dfs

// Encryption says whether the kernel encrypts what a server writes to a directory. It is empty if
// the server does not tell, as up to release 0.7.0.
type Encryption string

// The values of Encryption.
const (
	EncryptionLUKS     Encryption = "luks"     // all devices below the file system are LUKS volumes
	EncryptionFscrypt  Encryption = "fscrypt"  // the file system encrypts the directory
	EncryptionDeclared Encryption = "declared" // the administrator says that it is encrypted
	EncryptionPlain    Encryption = "plain"    // the kernel writes plain text to a disk
	EncryptionUnknown  Encryption = "unknown"  // the server cannot see the disks, as below ZFS or NFS
)

// Encrypted reports whether a directory counts as encrypted.
func (e Encryption) Encrypted() bool {
	return e == EncryptionLUKS || e == EncryptionFscrypt || e == EncryptionDeclared
}

// Volume describes what lies below a directory.
type Volume struct {
	Device     string // as the mount table names it; empty if it is unknown
	Encryption Encryption
}

// Directory is a directory of a server that holds no replicas, as the server found it at its start.
type Directory struct {
	Use  DirectoryUse
	Path string
	Volume
	Capacity, Free int64 // in bytes; they are current, but known only for UseMetadata
}

// DirectoryUse says what a Directory holds.
type DirectoryUse string

// The values of DirectoryUse.
const (
	UseMetadata DirectoryUse = "metadata"
	UseBackups  DirectoryUse = "backups"
	UseAuditLog DirectoryUse = "audit-log"
	UseKeys     DirectoryUse = "keys"
)

// DiskFault says why a chunkserver's disk counts as failed. It is empty for a working disk, and if
// the server does not tell, as up to release 0.7.0.
type DiskFault string

// The values of DiskFault.
const (
	DiskBroken       DiskFault = "failed"       // it has returned an error
	DiskHung         DiskFault = "hung"         // it is set aside until it answers again
	DiskMissing      DiskFault = "missing"      // it is not mounted, or not unlocked
	DiskInaccessible DiskFault = "inaccessible" // the server may not write there
	DiskUnencrypted  DiskFault = "unencrypted"  // the server requires encryption
)
