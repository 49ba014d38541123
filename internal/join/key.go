package join

import (
	"context"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Key is the key pair that identifies a joining member to the master. A single-use token remains
// valid for a repeated request with the same key.
type Key struct {
	// Meets, if set, is called with the master's identity before the token is sent. If it returns
	// ErrNoAccess, the attempt ends and the token remains unused.
	Meets func(master auth.Identity) error

	private *ecdsa.PrivateKey
	public  []byte // in PKIX form
}

// KeptKey returns the key in a file, which it creates if necessary. The caller removes the file
// after saving the membership, so that a retry after any failure in between uses the same identity.
// A caller that cannot write the file also finds out before it uses the token.
func KeptKey(path string) (*Key, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return newKeptKey(path)
	}
	if err != nil {
		return nil, err
	}
	k := &Key{}
	if k.private, err = x509.ParseECPrivateKey(text); err == nil {
		k.public, err = x509.MarshalPKIXPublicKey(k.private.Public())
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "%s does not contain a valid key; remove it and run the command again (%v)", path, err)
	}
	return k, nil
}

func newKeptKey(path string) (*Key, error) {
	k, err := newKey()
	if err != nil {
		return nil, err
	}
	text, err := x509.MarshalECPrivateKey(k.private)
	if err == nil {
		err = writePrivate(path, text)
	}
	return k, err
}

func newKey() (*Key, error) {
	private, public, err := auth.NewKey()
	return &Key{private: private, public: public}, err
}

// Server returns the id that the joining machine gets as a chunkserver, unless it already has one.
func (k *Key) Server() uint64 {
	sum := sha256.Sum256(k.public)
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// Join is like the function Join, but uses this key.
func (k *Key) Join(ctx context.Context, network rpc.Network, masters []string, token auth.Token, name string) (*Membership, error) {
	m, _, err := k.join(ctx, network, masters, token, &dfsv1.JoinRequest{Name: name})
	return m, err
}

// Replace joins as the replacement of a dead chunkserver, given by id or address, and returns that
// server's rack. It returns the same errors as Join. An error without a sentinel explains why the
// old server cannot be replaced, and what to do.
func (k *Key) Replace(ctx context.Context, network rpc.Network, masters []string, token auth.Token, old string) (*Membership, string, error) {
	return k.join(ctx, network, masters, token, &dfsv1.JoinRequest{Replace: old})
}
