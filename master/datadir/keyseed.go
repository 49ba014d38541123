package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"dfs/internal/dfserr"
)

const keySeedBytes = 32

// KeySeed returns the random bytes from which a master without a certificate authority derives the
// secrets of keys. It creates them on first use. They are outside the state, so no backup has them.
func (d *Dir) KeySeed() ([]byte, error) {
	d.seeding.Lock()
	defer d.seeding.Unlock()
	return keySeed(d.path)
}

func keySeed(dir string) ([]byte, error) {
	name := filepath.Join(dir, keySeedFile)
	seed, err := os.ReadFile(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		seed = make([]byte, keySeedBytes)
		_, _ = rand.Read(seed) // never fails (crypto/rand)
		err = WriteFile(dir, keySeedFile, seed)
	case err == nil && len(seed) != keySeedBytes:
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "%s does not have %d bytes; remove it, and create new keys for S3", name, keySeedBytes)
	}
	if err != nil {
		// The cause is not wrapped: a caller would take it for an error about its own file.
		return nil, fmt.Errorf("master data directory %s: %v", dir, err)
	}
	return seed, nil
}

// CopyKeySeed gives the directory of another master the key seed of the first. Both masters may be
// running.
func CopyKeySeed(first, other string) error {
	seed, err := keySeed(first)
	if err != nil {
		return err
	}
	return WriteFile(other, keySeedFile, seed)
}
