package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

const keySeedBytes = 32

// KeySeed returns the random bytes from which a master without a certificate authority derives the
// secrets of keys, and permits. It creates them on first use. They are outside the state, so no
// backup has them.
func (d *Dir) KeySeed() ([]byte, error) { return keySeed(d.path) }

func keySeed(dir string) ([]byte, error) {
	name := filepath.Join(dir, keySeedFile)
	seed, err := os.ReadFile(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		seed, err = createKeySeed(dir, nil)
	case err == nil && len(seed) != keySeedBytes:
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "%s does not have %d bytes; remove it, and create new keys for S3", name, keySeedBytes)
	}
	if err != nil {
		// The cause is not wrapped: a caller would take it for an error about its own file.
		return nil, fmt.Errorf("master data directory %s: %v", dir, err)
	}
	return seed, nil
}

// createKeySeed writes a seed. If that is nil, it writes a random one, unless the directory has one
// by now. It locks the directory, because CopyKeySeed runs in another process than the master.
func createKeySeed(dir string, seed []byte) ([]byte, error) {
	lock, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return nil, err
	}
	if seed == nil {
		if seed, err := os.ReadFile(filepath.Join(dir, keySeedFile)); !errors.Is(err, fs.ErrNotExist) {
			return seed, err
		}
		seed = make([]byte, keySeedBytes)
		_, _ = rand.Read(seed) // never fails (crypto/rand)
	}
	return seed, WriteFile(dir, keySeedFile, seed)
}

// CopyKeySeed gives the directory of another master the key seed of the first. Both masters may be
// running.
func CopyKeySeed(first, other string) error {
	seed, err := keySeed(first)
	if err != nil {
		return err
	}
	_, err = createKeySeed(other, seed)
	return err
}
