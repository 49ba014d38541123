package accessrecord

import (
	"bytes"
	"compress/flate"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	maxSealedBytes = rpc.MaxMessage - 64*dfs.KiB
	maxPlainBytes  = 256 * dfs.MiB
)

// Sealer encrypts and authenticates the records of one cluster. Otherwise one chunkserver could
// readmit a machine, or have the backups encrypted for its own key.
type Sealer struct {
	key     []byte
	cluster dfs.ClusterID
}

// NewSealer returns a cluster's Sealer. A cluster without an authority trusts its chunkservers, so
// its key is no secret.
func NewSealer(authority *pki.Authority, cluster dfs.ClusterID) Sealer {
	if authority == nil {
		return Sealer{make([]byte, 32), cluster}
	}
	return Sealer{authority.Permits.AccessRecordKey(), cluster}
}

func (s Sealer) cipher() (cipher.AEAD, error) {
	block, err := aes.NewCipher(s.key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// label is what a seal covers besides the record.
func (s Sealer) label(index uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(s.cluster)), index)
}

// Seal returns ErrTooBig if the result would not fit into a message.
func (s Sealer) Seal(r *dfsv1.AccessRecord) (*dfsv1.SealedAccess, error) {
	var packed bytes.Buffer
	plain, marshalErr := proto.Marshal(r)
	packer, packErr := flate.NewWriter(&packed, flate.BestSpeed)
	aead, cipherErr := s.cipher()
	if err := errors.Join(marshalErr, packErr, cipherErr); err != nil {
		return nil, err
	}
	_, err := packer.Write(plain)
	if err = errors.Join(err, packer.Close()); err != nil {
		return nil, err
	}
	if len(plain) > maxPlainBytes || packed.Len()+aead.Overhead() > maxSealedBytes {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "the access record is too large for its %d members", len(r.GetMembers()))
	}
	return &dfsv1.SealedAccess{Index: r.GetIndex(), Sealed: aead.Seal(nil, nil, packed.Bytes(), s.label(r.GetIndex()))}, nil
}

// Open returns ErrCorrupt unless a master of this cluster has sealed the record under its index.
func (s Sealer) Open(sealed *dfsv1.SealedAccess) (*dfsv1.AccessRecord, error) {
	aead, err := s.cipher()
	if err != nil {
		return nil, err
	}
	packed, err := aead.Open(nil, nil, sealed.GetSealed(), s.label(sealed.GetIndex()))
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "no master of this cluster has sealed the access record of index %d", sealed.GetIndex())
	}
	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxPlainBytes))
	r := &dfsv1.AccessRecord{}
	if err = errors.Join(err, proto.Unmarshal(plain, r)); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "the access record of index %d: %v", sealed.GetIndex(), err)
	}
	return r, nil
}
