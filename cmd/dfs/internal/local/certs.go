package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/setup"
	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
)

// An encrypted local cluster keeps the certificates of its processes in D/tls/NAME. The user who
// starts it becomes its administrator.

func (c *Cluster) tlsDir(name string) string { return c.path(filepath.Join("tls", name)) }

func (c *Cluster) certificateFile(chunkserver *Node) string {
	return filepath.Join(c.tlsDir(chunkserver.Name), config.ChunkserverFile)
}

// chunkserversByAdmission separates the chunkservers that can start from those that need a
// certificate first.
func (c *Cluster) chunkserversByAdmission() (admitted, newcomers []*Node) {
	for _, n := range c.nodesOf(roleChunkserver) {
		if _, err := os.Stat(c.certificateFile(n)); c.Encrypted && errors.Is(err, fs.ErrNotExist) {
			newcomers = append(newcomers, n)
		} else {
			admitted = append(admitted, n)
		}
	}
	return admitted, newcomers
}

// admit waits for the master, and gets certificates for the user and for new chunkservers.
func (c *Cluster) admit(ctx context.Context, newcomers []*Node) error {
	if !c.Encrypted {
		return nil
	}
	if err := c.loginHere(ctx); err != nil {
		return err
	}
	fsys, err := c.dialAfterRestore(ctx)
	if err != nil {
		return err
	}
	defer fsys.Close() //nolint:errcheck // only made tokens
	for _, n := range newcomers {
		known, err := setup.IdentityIn(n.DataDir)
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		text, err := fsys.Admin().CreateJoinToken(ctx, client.TokenOptions{Role: string(auth.Chunkserver), Life: time.Hour, Joins: 1})
		if err != nil {
			return err
		}
		token, err := auth.ParseToken(text)
		if err != nil {
			return err
		}
		id := cmp.Or(known.Server, dfs.ServerID(max(1, rand.Uint64())))
		member, err := join.Join(ctx, nil, c.Masters, token, id.String())
		if err == nil {
			err = member.Save(c.certificateFile(n))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return nil
}

// dialAfterRestore connects to the cluster. If its master is finishing a restore, it waits for up
// to readyTimeout.
func (c *Cluster) dialAfterRestore(ctx context.Context) (*client.Client, error) {
	deadline := c.env.Now().Add(readyTimeout)
	for {
		fsys, err := c.env.Dial(ctx, cli.Target{Masters: c.Masters, Source: c.path(ClusterFileName)})
		if !errors.Is(err, client.ErrSafeMode) || c.env.Now().After(deadline) || async.Sleep(ctx, cli.ReadyPoll) != nil {
			return fsys, err
		}
	}
}

// loginHere logs the user in if necessary. It uses the CA's key, which that user owns.
func (c *Cluster) loginHere(ctx context.Context) error {
	master, err := c.node("master1")
	if err != nil {
		return err
	}
	authority := filepath.Join(c.tlsDir(master.Name), config.AuthorityFile)
	if m := c.ownLogin(authority); m != nil {
		return m.Prefer()
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	tick := time.NewTicker(cli.ReadyPoll)
	defer tick.Stop()
	for {
		member, err := setup.Login(ctx, c.env, []string{c.Masters[0], "local"}, authority, "")
		if err == nil {
			return c.env.SaveLogin(member)
		}
		if !master.Alive() {
			return master.exitedError()
		}
		select {
		case <-tick.C: // the master may still be starting
		case <-ctx.Done():
			return err
		}
	}
}

// ownLogin returns the user's valid login for this cluster, or nil. It compares the CA and the
// deployment, because other clusters may have had the same address.
func (c *Cluster) ownLogin(authority string) *join.Membership {
	text, err := os.ReadFile(authority)
	if err != nil {
		return nil // the master has not started yet
	}
	ca, err := auth.ParseCA(text)
	if err != nil {
		return nil // login reports this error
	}
	kept, err := join.Kept(c.env.LoginDir(), c.Masters)
	i := slices.IndexFunc(kept, func(m *join.Membership) bool {
		return m.Holder.Authority() == ca.KeyHash() && m.Deployment == c.Deployment && c.env.Now().Before(m.Holder.Ends())
	})
	if err != nil || i < 0 {
		return nil
	}
	return kept[i]
}
