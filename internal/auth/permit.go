package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/planted"
)

// Numbers of inodes and chunks can be guessed, so a number opens nothing by itself to a member that
// is limited to some users (Visitor.Limited). Whatever a master tells it of comes with a permit,
// which only that member can use: 8 bytes for an inode, which it gives back to the master, and 16
// for a chunk at one chunkserver.

// Permits makes permits. Its key comes from the CA's, so all masters make the same ones, also after
// a restart.
type Permits struct{ secret []byte }

// Permits returns what makes the permits of the authority's cluster.
func (ca *CA) Permits() (*Permits, error) {
	key, err := ca.key.Bytes()
	if err == nil {
		key, err = hkdf.Key(sha256.New, key, nil, "dfs permits", sha256.Size)
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "derive the key of permits: %v", err)
	}
	return &Permits{key}, nil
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

// Inodes returns the permits for inodes of a member (Visitor.Holder). They outlive its admission
// (SamePerson).
func (p *Permits) Inodes(member string) InodePermits { return p.InodesOfAdmission(person(member)) }

// InodesOfAdmission returns the permits for inodes of a member as masters gave them that had others
// for each admission: mounts of that time still show them.
func (p *Permits) InodesOfAdmission(member string) InodePermits {
	block, err := aes.NewCipher(p.derive("inodes " + member)[:16])
	if err != nil {
		panic(err) // the key has the right length
	}
	return InodePermits{block}
}

// Of returns the permit for an inode. It is never 0.
func (p InodePermits) Of(inode dfs.InodeID) uint64 {
	var b [aes.BlockSize]byte
	binary.BigEndian.PutUint64(b[:], uint64(inode))
	p.block.Encrypt(b[:], b[:])
	return max(1, binary.BigEndian.Uint64(b[:]))
}

// permitPeriod is how long the permits for chunks last that are made with one key, and half of how
// long they can be used at most. Who has them renews them by asking the master where the chunk is.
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

// ChunkKey returns the key with which permits for a chunkserver are made now.
func (p *Permits) ChunkKey(server dfs.ServerID, now time.Time) ChunkKey {
	return p.chunkKey(server, periodAt(now))
}

// ChunkKeys returns the keys by which a chunkserver checks permits now: of this period, the last,
// and the next, which may begin before it hears from a master again.
func (p *Permits) ChunkKeys(server dfs.ServerID, now time.Time) []ChunkKey {
	period := periodAt(now)
	return []ChunkKey{p.chunkKey(server, period), p.chunkKey(server, period-1), p.chunkKey(server, period+1)}
}

// ChunkPermit lets a member read a chunk at the chunkserver that has the key, or also write it.
func (k ChunkKey) ChunkPermit(member string, chunk dfs.ChunkID, write bool) []byte {
	h := hmac.New(sha256.New, k.Key)
	kind := byte(k.Period) << 1
	if write {
		kind |= 1
	}
	if planted.Bug("a permit is for any chunk") {
		chunk = 0
	}
	h.Write(binary.BigEndian.AppendUint64([]byte{kind}, uint64(chunk)))
	h.Write([]byte(member))
	return append([]byte{kind}, h.Sum(nil)[:15]...)
}

// SealKey is a chunkserver's key for Seal. It never changes: what is sealed is told from what came
// after by its own number.
func (p *Permits) SealKey(server dfs.ServerID) []byte { return p.derive("seals", uint64(server)) }

// KeySecret returns the secret of the key, of those that gateways check, that has a salt.
func (p *Permits) KeySecret(salt []byte) []byte { return p.derive("key " + string(salt)) }

// Seal returns the proof that a master has made some text, for who has the key.
func Seal(key, text []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(text)
	return h.Sum(nil)[:16]
}

// Sealed reports whether a seal is that of a text.
func Sealed(key, text, seal []byte) bool { return hmac.Equal(Seal(key, text), seal) }

// CheckChunk returns nil when a permit lets a member use a chunk. Errors wrap ErrNoPermit: the
// master gives another to who may have it.
func CheckChunk(keys []ChunkKey, permit []byte, member string, chunk dfs.ChunkID, write bool) error {
	if len(permit) > 0 && (!write || permit[0]&1 == 1) {
		for _, k := range keys {
			if byte(k.Period)<<1 == permit[0]&^1 && hmac.Equal(permit, k.ChunkPermit(member, chunk, permit[0]&1 == 1)) {
				return nil
			}
		}
	}
	return dfserr.Errorf(dfserr.ErrNoPermit, "%s uses chunk %s", member, chunk)
}
