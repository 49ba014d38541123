package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Inode and chunk numbers can be guessed, so a number alone gives a limited member
// (Peer.Limited) no access. The master attaches a permit to each inode and chunk that it
// returns, and only that member can use it. An inode permit has 8 bytes and goes back to the
// master. A chunk permit has 16 bytes and is valid at one chunkserver. A permit for a chunk in a
// snapshot is followed by the snapshot's index.

// chunkPermitSize is the length of a chunk permit without a snapshot's index.
const chunkPermitSize = 16

// Permits issues permits. Its key is derived from the CA's or from a replicated secret, so all
// masters issue the same permits, even after a restart.
type Permits struct{ secret []byte }

// Permits returns the permit issuer of the CA's cluster.
func (ca *CA) Permits() (*Permits, error) {
	key, err := ca.key.Bytes()
	if err == nil {
		key, err = hkdf.Key(sha256.New, key, nil, "dfs permits", sha256.Size)
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "derive the permit key: %v", err)
	}
	return &Permits{key}, nil
}

// PermitsFromSecret returns the permit issuer of a cluster without a CA.
func PermitsFromSecret(secret string) *Permits {
	return &Permits{(&Permits{[]byte(secret)}).derive("dfs permits")}
}

// derive returns a key for one purpose.
func (p *Permits) derive(purpose string, about ...uint64) []byte {
	h := hmac.New(sha256.New, p.secret)
	h.Write([]byte(purpose))
	for _, n := range about {
		h.Write(binary.BigEndian.AppendUint64([]byte{0}, n))
	}
	return h.Sum(nil)
}

// InodePermits are one member's permits for inodes. Safe for concurrent use.
type InodePermits struct{ block cipher.Block }

// Inodes returns the inode permits of a member (Peer.Holder). They stay valid across admissions
// (SamePerson).
func (p *Permits) Inodes(member string) InodePermits { return p.InodesOfAdmission(person(member)) }

// InodesOfAdmission returns a member's inode permits as earlier masters issued them, with a
// different key for each admission. Mounts from that time still present them.
func (p *Permits) InodesOfAdmission(member string) InodePermits {
	block, err := aes.NewCipher(p.derive("inodes " + member)[:16])
	if err != nil {
		panic(err) // the key has the right length
	}
	return InodePermits{block}
}

// Of returns the permit for an inode. It is never 0.
func (p InodePermits) Of(inode dfs.InodeID) uint64 { return p.InSnapshot(inode, 0) }

// InSnapshot returns the permit for an inode in the snapshot with the given index, or in the live
// tree if that is 0. It is never 0.
func (p InodePermits) InSnapshot(inode dfs.InodeID, snapshot dfs.Index) uint64 {
	var b [aes.BlockSize]byte
	binary.BigEndian.PutUint64(b[:], uint64(inode))
	binary.BigEndian.PutUint64(b[8:], uint64(snapshot))
	p.block.Encrypt(b[:], b[:])
	return max(1, binary.BigEndian.Uint64(b[:]))
}

// permitPeriod is how long one key is used to issue chunk permits. A permit is valid for at most
// two periods. A client renews it by asking the master for the chunk's location.
const permitPeriod = time.Hour

// ChunkKey is a chunkserver's key for the permits of a period.
type ChunkKey struct {
	Period uint64
	Key    []byte
}

func (p *Permits) chunkKey(server dfs.ServerID, period uint64) ChunkKey {
	return ChunkKey{period, p.derive("chunks", uint64(server), period)}
}

func periodAt(now time.Time) uint64 { return uint64(now.Unix()) / uint64(permitPeriod/time.Second) }

// ChunkKey returns the current key for issuing permits for a chunkserver.
func (p *Permits) ChunkKey(server dfs.ServerID, now time.Time) ChunkKey {
	return p.chunkKey(server, periodAt(now))
}

// ChunkKeys returns the keys with which a chunkserver checks permits now: those of the current,
// previous and next period. The next one may begin before it hears from a master again.
func (p *Permits) ChunkKeys(server dfs.ServerID, now time.Time) []ChunkKey {
	period := periodAt(now)
	return []ChunkKey{p.chunkKey(server, period), p.chunkKey(server, period-1), p.chunkKey(server, period+1)}
}

// ChunkPermit returns a permit for a member to read, or also write, a chunk at the key's
// chunkserver.
func (k ChunkKey) ChunkPermit(member string, chunk dfs.ChunkID, write bool) []byte {
	return k.permit(member, chunk, write, 0)
}

// SnapshotPermit returns a permit for a member to read a chunk only as it is in the snapshot with
// index asOf.
func (k ChunkKey) SnapshotPermit(member string, chunk dfs.ChunkID, asOf dfs.Index) []byte {
	return k.permit(member, chunk, false, asOf)
}

// PermitAsOf returns the index of the snapshot that a chunk permit is for, or 0 if it is for the
// live chunk. The result counts only if CheckChunk accepts the permit.
func PermitAsOf(permit []byte) dfs.Index {
	if len(permit) != chunkPermitSize+8 {
		return 0
	}
	return dfs.Index(binary.BigEndian.Uint64(permit[chunkPermitSize:]))
}

func (k ChunkKey) permit(member string, chunk dfs.ChunkID, write bool, asOf dfs.Index) []byte {
	h := hmac.New(sha256.New, k.Key)
	kind := byte(k.Period) << 1
	if write {
		kind |= 1
	}
	h.Write(binary.BigEndian.AppendUint64([]byte{kind}, uint64(chunk)))
	h.Write([]byte(member))
	var index []byte
	if asOf != 0 {
		index = binary.BigEndian.AppendUint64(nil, uint64(asOf))
		h.Write([]byte{0}) // no member's name contains this byte
		h.Write(index)
	}
	return slices.Concat([]byte{kind}, h.Sum(nil)[:chunkPermitSize-1], index)
}

// SealKey returns a chunkserver's key for Seal. It never changes, because sealed content has its
// own version number, which distinguishes it from later content.
func (p *Permits) SealKey(server dfs.ServerID) []byte { return p.derive("seals", uint64(server)) }

// KeySecret derives the secret of a gateway key from its salt.
func (p *Permits) KeySecret(salt []byte) []byte { return p.derive("key " + string(salt)) }

// AccessRecordKey returns the key that seals the record which chunkservers keep for a restore.
func (p *Permits) AccessRecordKey() []byte { return p.derive("access record") }

// Seal returns a MAC that proves to a holder of key that a master produced text.
func Seal(key, text []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(text)
	return h.Sum(nil)[:16]
}

// Sealed reports whether seal is the MAC of text.
func Sealed(key, text, seal []byte) bool { return hmac.Equal(Seal(key, text), seal) }

// CheckChunk returns nil if a permit lets a member use a chunk. Errors wrap ErrNoPermit; an
// authorized client can then get a new permit from the master. A caller that serves the chunk's
// data must also compare PermitAsOf with the request.
func CheckChunk(keys []ChunkKey, permit []byte, member string, chunk dfs.ChunkID, write bool) error {
	if len(permit) > 0 && (!write || permit[0]&1 == 1) {
		for _, k := range keys {
			if byte(k.Period)<<1 == permit[0]&^1 && hmac.Equal(permit, k.permit(member, chunk, permit[0]&1 == 1, PermitAsOf(permit))) {
				return nil
			}
		}
	}
	return dfserr.Errorf(dfserr.ErrNoPermit, "%s uses chunk %s", member, chunk)
}
