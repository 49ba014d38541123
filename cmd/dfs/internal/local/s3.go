package local

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/gateway"
	"dfs/internal/auth"
	"dfs/master"
)

// This file prepares mini and local clusters for S3: it creates a key that stays the same across
// restarts, and in a new cluster the directory of the buckets. An older cluster gets that directory
// with its first bucket, so that a start never changes the files of a user who does not use S3.

const (
	s3KeyFile = "s3-key.json"
	s3KeyLife = 365 * 24 * time.Hour
	// s3KeyMargin is the remaining life below which a start replaces the key.
	s3KeyMargin = 30 * 24 * time.Hour
	s3Timeout   = 15 * time.Second
)

// keptS3Key returns the key in a cluster's directory, or nil if it has none that this user can
// read.
func keptS3Key(dir string) *cli.S3Access {
	var a cli.S3Access
	if text, err := os.ReadFile(filepath.Join(dir, s3KeyFile)); err != nil || json.Unmarshal(text, &a) != nil {
		return nil
	}
	return &a
}

// prepareS3 returns the key that is kept in dir, and replaces one that no longer works. In a new
// cluster it also creates the directory of the buckets.
func prepareS3(ctx context.Context, env *cli.Env, where cli.Target, dir string, isNew bool) (*cli.S3Access, error) {
	ctx, cancel := context.WithTimeout(ctx, s3Timeout)
	defer cancel()
	fsys, err := env.Dial(ctx, where)
	if err != nil {
		return nil, err
	}
	defer fsys.Close() //nolint:errcheck // nothing is open
	if isNew {
		if err := fsys.Mkdir(ctx, gateway.DefaultS3Root, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	if a := keptS3Key(dir); a != nil {
		if works, err := s3KeyWorks(ctx, fsys, a); works || err != nil {
			return a, err
		}
	}
	// A new file gets the strict mode even if somebody has changed that of the old one.
	name := filepath.Join(dir, s3KeyFile)
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	k, secret, err := fsys.AccessKeys().Create(ctx, client.KeyOptions{Name: "s3", Life: s3KeyLife})
	if err != nil {
		return nil, err
	}
	a := &cli.S3Access{KeyID: k.ID, Secret: secret}
	text, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	return a, os.WriteFile(name, append(text, '\n'), 0o600) // The next start replaces a torn file.
}

// s3KeyWorks reports whether the key belongs to the client's user and can sign requests for some
// time.
func s3KeyWorks(ctx context.Context, fsys *client.Client, a *cli.S3Access) (bool, error) {
	keys, err := fsys.AccessKeys().List(ctx, client.ListKeysOptions{})
	listed := slices.ContainsFunc(keys, func(k client.Key) bool { return k.ID == a.KeyID && k.Left > s3KeyMargin })
	if !listed || fsys.Member() != "" {
		return listed, err
	}
	// Without certificates, a restore brings the key back but not the seed of its secret.
	text := rand.Text()
	verdict, err := fsys.Gateway().CheckSignature(ctx, client.Signature{ID: a.KeyID, StringToSign: text, Value: auth.AWSSignV2(a.Secret, text)})
	return err == nil && verdict.Refusal == "", err
}

const s3Warning = "warning: cannot prepare a key for S3: %v"

// prepareS3 does so for a running local cluster. A failure is only a warning, because everything
// else works.
func (c *Cluster) prepareS3(ctx context.Context, isNew bool) {
	if len(c.nodesOf(roleGateway)) == 0 {
		return
	}
	var err error
	if masters := c.nodesOf(roleMaster); !c.Encrypted {
		for _, n := range masters[1:] {
			err = errors.Join(err, master.CopyKeySeed(masters[0].DataDir, n.DataDir))
		}
	}
	if err == nil {
		_, err = prepareS3(ctx, c.env, cli.Target{Masters: c.Masters, Source: c.path(ClusterFileName)}, c.Dir, isNew)
	}
	if err != nil {
		c.Logf(s3Warning, err)
	}
}
