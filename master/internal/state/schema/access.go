package schema

import (
	"crypto/sha256"
	"encoding/binary"

	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the names under which the access record refers to the state
// (docs/format/backup.md#the-access-record).

// BackupRecipients is the name of the setting that the record carries.
const BackupRecipients = "backup_recipients"

// TokenFingerprint identifies a join token, given the SHA-256 of its secret.
func TokenFingerprint(secretHash []byte) uint64 { return fingerprint(secretHash) }

// KeyFingerprint identifies a gateway key. It covers the user, because a key's creator chooses the
// salt.
func KeyFingerprint(k *dfsv1.KeyRecord) uint64 {
	return fingerprint(append(binary.BigEndian.AppendUint32(nil, k.GetUid()), k.GetSalt()...))
}

func fingerprint(data []byte) uint64 {
	sum := sha256.Sum256(data)
	return binary.BigEndian.Uint64(sum[:])
}
