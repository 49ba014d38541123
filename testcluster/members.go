package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
)

// This file supports Config.Certificates. It signs certificates directly with the key of the
// certificate authority, so that tests need not wait for a master that may be down.

// keyDir returns the directory of the CA's key and the members' certificates.
func (c *Cluster) keyDir() string { return filepath.Join(c.cfg.Dir, "keys") }

// certificateLife is longer than any test lasts in virtual time.
const certificateLife = 10 * 365 * 24 * time.Hour

// admit makes a member's certificate.
func (c *Cluster) admit(role auth.Role, name string, users auth.Users) (*join.Membership, error) {
	text, err := os.ReadFile(filepath.Join(c.keyDir(), "ca.pem"))
	if err != nil {
		return nil, err
	}
	ca, err := auth.ParseCA(text)
	if err != nil {
		return nil, err
	}
	h, err := ca.Admit(auth.Identity{Cluster: c.cluster, Role: role, ID: name, Admission: 1, Users: users.WithOwnGroups().String()},
		time.Now(), certificateLife)
	if err != nil {
		return nil, err
	}
	return &join.Membership{Masters: c.mastersLocked(), Holder: h}, nil
}

// identity returns the certificate of chunkserver i.
func (c *Cluster) identity(i int) (*auth.Holder, error) {
	m, err := c.admit(auth.Chunkserver, dfs.ServerID(i+1).String(), auth.Users{})
	if err != nil {
		return nil, err
	}
	return m.Holder, nil
}

// openRoot makes "/" world-writable, as 'dfs init' does.
func (c *Cluster) openRoot(ctx context.Context) error {
	dir, err := c.Login(auth.Admin, "admin", auth.Users{})
	if err != nil {
		return err
	}
	admin, err := client.Dial(ctx, client.Config{
		Masters: c.Masters(), Network: c.network(ClientHost(0)),
		MachineDir: c.machineDir(), LoginDir: dir, Caller: &client.Caller{},
	})
	if err != nil {
		return err
	}
	return errors.Join(admin.Chmod(ctx, "/", 0o777), admin.Close())
}

// Login creates a member of the cluster, which must use certificates, and returns the directory for
// client.Config.LoginDir. users limits the users for which a client may act.
func (c *Cluster) Login(role auth.Role, name string, users auth.Users) (dir string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m, err := c.admit(role, name, users)
	if err != nil {
		return "", err
	}
	dir = c.loginDir(role, name)
	return dir, m.Save(join.FileIn(dir, m))
}

func (c *Cluster) loginDir(role auth.Role, name string) string {
	return filepath.Join(c.keyDir(), fmt.Sprintf("%s-%s", role, name))
}
