package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
)

// keys is the part of the simulation in which a user creates keys, a gateway uses them, and the
// user removes them. A key is created once, however often the call arrives, and is confined to its
// directory. Once its removal has returned, no master accepts it or its token. With certificates
// the directory is a limit of the user's machine, and otherwise of the key.
type keys struct {
	logins  map[string]string // directories, by the names of clients
	removed []string
}

const keyDir = "/keyed"

func (k *keys) setup(ctx context.Context, s *sim, c *client.Client) {
	s.must(c.Mkdir(ctx, keyDir, 0o777))
	s.must(c.Symlink(ctx, "../bank", keyDir+"/out"))
	if !s.cl.cfg.Certificates {
		return
	}
	k.logins = map[string]string{}
	login := func(name string, users auth.Users) {
		dir, err := s.cl.Login(auth.Client, name, users)
		s.must(err)
		k.logins[name] = dir
	}
	login("key-user", auth.Users{First: s.who.UID, Last: s.who.UID, Path: keyDir})
	login("gateway", auth.Users{First: s.who.UID, Last: s.who.UID, Gateway: true})
}

// live creates, uses and removes one key after another until stop.
func (k *keys) live(ctx context.Context, s *sim, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(9500)
	time.Sleep(time.Second) // the simulation's faults hit the clients that are created first
	machine, gateway := s.client(ctx, "key-user"), s.client(ctx, "gateway")
	defer machine.Close()
	defer gateway.Close()
	for {
		o := client.KeyOptions{Name: fmt.Sprint("key ", len(k.removed)), ReadOnly: rng.IntN(2) == 0, Life: 24 * time.Hour}
		if k.logins == nil {
			o.Path = keyDir
		}
		k.round(ctx, s, machine.As(s.who), gateway.Gateway(), o)
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(4000)) * time.Millisecond):
		}
	}
}

func (k *keys) round(ctx context.Context, s *sim, user *client.Client, g client.Gateway, o client.KeyOptions) {
	made, secret, err := user.AccessKeys().Create(ctx, o)
	s.must(err)
	all, err := user.AccessKeys().List(ctx, client.ListKeysOptions{})
	s.must(err)
	if len(all) != 1 || all[0].ID != made.ID {
		s.t.Errorf("seed %d: the user has made %s, and has %+v", s.seed, made.ID, all)
	}
	_, token, err := g.MakeToken(ctx, client.KeyProof(made.ID, secret), "", time.Hour)
	s.must(err)
	key, refusal, err := g.Check(ctx, client.TokenProof(token))
	s.must(err)
	if refusal != "" {
		s.must(fmt.Errorf("the token of %s: %s", o.Name, refusal))
	}
	by, _ := g.As(key, nil)
	allowed := func(want bool, what string, err error) {
		if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, client.ErrReadOnly) && !errors.Is(err, client.ErrNoAccess) {
			s.must(err)
		}
		if (err == nil) != want {
			s.t.Errorf("seed %d: %s, by %+v: %v", s.seed, what, key, err)
		}
	}
	allowed(!o.ReadOnly, "mkdir", by.Mkdir(ctx, keyDir+"/"+o.Name, 0o755))
	for _, path := range []string{keyDir, "/bank/a", keyDir + "/out/a"} {
		_, err := by.Stat(ctx, path)
		allowed(path == keyDir, "stat "+path, err)
	}

	// The call may be repeated. It also takes effect if no chunkserver can store the access record.
	if _, err = user.AccessKeys().Revoke(ctx, made.ID); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, dfserr.ErrNoReplica) {
		s.must(err)
	}
	k.removed = append(k.removed, made.ID, key.ID)
	s.trace.note("removed %s", o.Name)
	_, err = by.Stat(ctx, keyDir)
	allowed(false, "stat after the removal", err)
	ended, err := g.Keep(ctx, "", k.removed)
	s.must(err)
	if !slices.Equal(ended, k.removed) {
		s.t.Errorf("seed %d: %q have been removed, and only %q have ended", s.seed, k.removed, ended)
	}
}
