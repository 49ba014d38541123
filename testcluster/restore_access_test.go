package testcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/vfs"
	"dfs/master"
	"dfs/master/backup"
)

// accessRestore is a cluster with certificates, whose master a test restores from one backup.
type accessRestore struct {
	*Cluster
	t     *testing.T
	ctx   context.Context
	admin client.Admin
	hosts int // the machines that have called so far
}

// clientLogin stands for a machine that has logged in.
type clientLogin struct{ loginDir string }

func withAccessRestore(t *testing.T, cfg Config, scenario func(r *accessRestore)) {
	cfg.Certificates = true
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.admin(ctx, t)
		defer c.Close()
		check(t, c.WriteFile(ctx, "/f", []byte("secret"), 0o666))
		check(t, c.Chmod(ctx, "/f", 0o666))
		scenario(&accessRestore{Cluster: cl, t: t, ctx: ctx, admin: c.Admin()})
	})
}

func (r *accessRestore) token(o client.TokenOptions) auth.Token {
	o.Role, o.Life, o.Joins = "client", time.Hour, max(o.Joins, 1)
	text, err := r.admin.CreateJoinToken(r.ctx, o)
	check(r.t, err)
	token, err := auth.ParseToken(text)
	check(r.t, err)
	return token
}

func (r *accessRestore) join(token auth.Token, name string) (clientLogin, error) {
	m, err := join.Join(r.ctx, r.network(ClientHost(200)), r.Masters(), token, name)
	if err != nil {
		return clientLogin{}, err
	}
	dir := r.t.TempDir()
	return clientLogin{dir}, m.Save(join.FileIn(dir, m))
}

func (r *accessRestore) logIn(o client.TokenOptions) clientLogin {
	m, err := r.join(r.token(o), "")
	check(r.t, err)
	return m
}

// use runs calls on a machine.
func (r *accessRestore) use(m clientLogin, calls func(*client.Client) error) error {
	r.hosts++
	c, err := client.Dial(r.ctx, client.Config{
		Masters: r.Masters(), Network: r.network(ClientHost(100 + r.hosts)), LoginDir: m.loginDir, MachineDir: r.machineDir(),
		Caller: &client.Caller{UID: 1000, GID: 1000},
	})
	if err != nil {
		return err
	}
	defer c.Close()
	return calls(c)
}

// wantReader checks whether a machine can read.
func (r *accessRestore) wantReader(name string, m clientLogin, want bool) {
	r.t.Helper()
	err := r.use(m, func(c *client.Client) error { return second(c.ReadFile(r.ctx, "/f")) })
	if want && err != nil || !want && !errors.Is(err, client.ErrNoAccess) {
		r.t.Errorf("%s may read: %v, but gets the error %v", name, want, err)
	}
}

func (r *accessRestore) backupFile() string { return filepath.Join(r.cfg.Dir, "backup") }

// takeBackup returns a backup.
func (r *accessRestore) takeBackup() string {
	m, err := r.admit(auth.Admin, "admin", auth.Users{})
	check(r.t, err)
	from := backup.From(r.Net.Host("operator"), r.Masters(), m.Dial())
	defer from.Close()
	var taken strings.Builder
	check(r.t, from.Take(r.ctx, &taken))
	return taken.String()
}

func (r *accessRestore) backUp() {
	check(r.t, os.WriteFile(r.backupFile(), []byte(r.takeBackup()), 0o600))
}

// loseMaster kills the master, and prepares its restore.
func (r *accessRestore) loseMaster(without ...dfs.ServerID) {
	check(r.t, errors.Join(r.KillMaster(r.ctx), os.RemoveAll(r.masterDir(0))))
	check(r.t, second(master.Restore(r.ctx, master.RestoreConfig{Dir: r.masterDir(0), File: r.backupFile(), Without: without})))
}

func (r *accessRestore) restore(without ...dfs.ServerID) {
	r.loseMaster(without...)
	check(r.t, r.StartMaster(r.ctx))
}

// A restore used to readmit every machine that had lost its access after the backup.
func TestRestoreKeepsMachinesOut(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		staying, expelled := r.logIn(client.TokenOptions{Name: "staying"}), r.logIn(client.TokenOptions{Name: "expelled"})
		wide := r.logIn(client.TokenOptions{Name: "narrowed"})
		r.backUp()
		newcomer, visitor := r.logIn(client.TokenOptions{Name: "newcomer"}), r.logIn(client.TokenOptions{Name: "visitor"})
		narrow := r.logIn(client.TokenOptions{Name: "narrowed", Users: &client.Users{First: 1000, Last: 1000, ReadOnly: true}})
		check(t, errors.Join(r.admin.RevokeMember(r.ctx, "client", "visitor"), r.admin.RevokeMember(r.ctx, "client", "expelled")))
		for range 2 {
			r.restore() // The master dies at the instant of the reply.
			r.wantReader("an expelled machine", expelled, false)
			r.wantReader("one that the backup does not know", visitor, false)
			r.wantReader("a replaced login", wide, false)
			r.wantReader("its replacement", narrow, true)
			r.wantReader("an old member", staying, true)
			r.wantReader("a new member", newcomer, true)
		}
		r.wantReader("a login after the restore", r.logIn(client.TokenOptions{Name: "newcomer"}), true)
		r.wantReader("the login that it has replaced", newcomer, false)
	})
}

// A restore used to make revoked and used tokens valid again.
func TestRestoreKeepsTokensSpent(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		unused, used, revoked := r.token(client.TokenOptions{Name: "a"}), r.token(client.TokenOptions{Name: "b"}), r.token(client.TokenOptions{Name: "c"})
		forThree := r.token(client.TokenOptions{NamePrefix: "lab", Joins: 3})
		r.backUp()
		hash := revoked.SecretHash()
		check(t, second(r.admin.RevokeJoinToken(r.ctx, auth.TokenID(hash[:]))))
		check(t, errors.Join(second(r.join(used, "")), second(r.join(forThree, "1")), second(r.join(forThree, "2"))))
		r.restore()
		check(t, errors.Join(second(r.join(unused, "")), second(r.join(forThree, "3"))))
		for name, token := range map[string]auth.Token{"used": used, "revoked": revoked, "used-thrice": forThree} {
			if _, err := r.join(token, name); !errors.Is(err, client.ErrNoAccess) {
				t.Errorf("a join with the %s token: %v", name, err)
			}
		}
	})
}

// A restore used to make removed keys and ended sign-ins valid again.
func TestRestoreKeepsKeysRevoked(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		gateway := r.dialAs(r.ctx, r.t, auth.Client, "gw", auth.Users{Gateway: true}, client.Caller{}).Gateway()
		ws, laptop := r.logIn(client.TokenOptions{Name: "ws"}), r.logIn(client.TokenOptions{Name: "laptop"})
		newKey := func(on clientLogin) (p client.Proof) {
			check(r.t, r.use(on, func(c *client.Client) error {
				k, secret, err := c.AccessKeys().Create(r.ctx, client.KeyOptions{Life: time.Hour})
				p = client.Proof{ID: k.ID, Secret: secret}
				return err
			}))
			return p
		}
		childOf := func(parent client.Proof) client.Proof {
			k, secret, err := gateway.MakeChildKey(r.ctx, parent, client.KeyOptions{Life: time.Hour})
			check(r.t, err)
			return client.Proof{ID: k.ID, Secret: secret}
		}
		kept, removed := newKey(ws), newKey(ws)
		_, signIn, err := gateway.MakeToken(r.ctx, kept, "", time.Hour)
		check(r.t, err)
		valid := map[string]client.Proof{"a key": kept, "its child": childOf(kept)}
		ended := map[string]client.Proof{
			"a removed key": removed, "its child": childOf(removed), "a removed child": childOf(kept),
			"the key of an expelled machine": newKey(laptop), "an ended sign-in": client.TokenProof(signIn),
		}
		r.backUp()
		check(r.t, errors.Join(gateway.RemoveToken(r.ctx, ended["an ended sign-in"]), r.admin.RevokeMember(r.ctx, "client", "laptop")))
		check(r.t, r.use(ws, func(c *client.Client) error {
			return errors.Join(second(c.AccessKeys().Revoke(r.ctx, removed.ID)), second(c.AccessKeys().Revoke(r.ctx, ended["a removed child"].ID)))
		}))
		r.restore()
		for want, proofs := range map[bool]map[string]client.Proof{true: valid, false: ended} {
			for name, p := range proofs {
				if _, refusal, err := gateway.Check(r.ctx, p); err != nil || (refusal == "") != want {
					t.Errorf("%s is valid: %v, but gets the refusal %q, %v", name, want, refusal, err)
				}
			}
		}
	})
}

// After the restore of a plain backup, new backups used to be plain.
func TestRestoreKeepsBackupsEncrypted(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		r.backUp()
		key, err := age.GenerateHybridIdentity()
		check(r.t, err)
		check(r.t, r.admin.SetSettings(r.ctx, map[string]string{"backup_recipients": key.Recipient().String()}))
		r.restore()
		if _, err := age.Decrypt(strings.NewReader(r.takeBackup()), key); err != nil {
			t.Errorf("a new backup is not encrypted for the key: %v", err)
		}
	})
}

// accessFile is where a chunkserver keeps the access record.
const accessFile = "access"

// One honest chunkserver with the newest record is enough, whatever the others present.
func TestRestoreTakesNoOutdatedAccessRecord(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 4}, func(r *accessRestore) {
		laptop := r.logIn(client.TokenOptions{Name: "laptop"})
		r.backUp()
		earlier, err := vfs.ReadFile(r.Disk(1), accessFile, dfs.MiB)
		check(r.t, err)
		r.kills(r.ctx, r.t, 0)
		check(r.t, r.admin.RevokeMember(r.ctx, "client", "laptop"))
		r.loseMaster(dfs.ServerID(3))
		r.kills(r.ctx, r.t, 1, 2)
		check(r.t, vfs.WriteFile(r.Disk(1), accessFile, earlier, 0o600))
		for i := range 2 {
			check(r.t, second(r.launchChunkserver(r.ctx, i)))
		}
		check(r.t, r.StartMaster(r.ctx))
		r.wantReader("an expelled machine", laptop, false)
	})
}

// A login that replaces another is a revocation too.
func TestNewLoginWithoutChunkservers(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		wantUnrecorded := func(name string, want bool) {
			t.Helper()
			m, err := join.Join(r.ctx, r.network(ClientHost(200)), r.Masters(), r.token(client.TokenOptions{Name: name}), "")
			if check(t, err); (m.Unrecorded != "") != want {
				t.Errorf("the login of %s has the remark %q", name, m.Unrecorded)
			}
		}
		wantUnrecorded("laptop", false)
		wantUnrecorded("laptop", false)
		r.kills(r.ctx, r.t, 0, 1, 2)
		wantUnrecorded("desktop", false)
		wantUnrecorded("laptop", true)
	})
}

// A command does not report success for an expulsion that a restore would undo.
func TestExpulsionWithoutChunkservers(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		laptop := r.logIn(client.TokenOptions{Name: "laptop"})
		r.backUp()
		wantReported := func(want bool) {
			t.Helper()
			report, err := r.admin.ClusterReport(r.ctx)
			if check(r.t, err); (report.Backup.AccessFailure != "") != want {
				t.Errorf("the report has the failure %q", report.Backup.AccessFailure)
			}
		}
		r.kills(r.ctx, r.t, 0, 1, 2)
		if err := r.admin.RevokeMember(r.ctx, "client", "laptop"); err == nil || !strings.Contains(err.Error(), "is in effect") {
			t.Errorf("the expulsion returns %v", err)
		}
		r.wantReader("an expelled machine", laptop, false)
		time.Sleep(time.Minute)
		wantReported(true)
		check(r.t, errors.Join(r.KillMaster(r.ctx), r.StartMaster(r.ctx)))
		time.Sleep(time.Minute)
		wantReported(true)
		r.starts(r.ctx, r.t, 0, 1, 2)
		time.Sleep(5 * time.Second)
		wantReported(false)
		r.restore()
		r.wantReader("an expelled machine", laptop, false)
	})
}

// The same holds for the other calls that take access away.
func TestRevocationsWithoutChunkservers(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 3}, func(r *accessRestore) {
		recipient, err := age.GenerateHybridIdentity()
		check(r.t, err)
		tokenHash := r.token(client.TokenOptions{Name: "unused"}).SecretHash()
		check(r.t, r.use(r.logIn(client.TokenOptions{Name: "laptop"}), func(c *client.Client) error {
			key, _, err := c.AccessKeys().Create(r.ctx, client.KeyOptions{Life: time.Hour})
			if err != nil {
				return err
			}
			r.kills(r.ctx, r.t, 0, 1, 2)
			for name, err := range map[string]error{
				"the revocation of a key":   second(c.AccessKeys().Revoke(r.ctx, key.ID)),
				"the revocation of a token": second(r.admin.RevokeJoinToken(r.ctx, auth.TokenID(tokenHash[:]))),
				"a new key for the backups": r.admin.SetSettings(r.ctx, map[string]string{"backup_recipients": recipient.Recipient().String()}),
			} {
				if err == nil || !strings.Contains(err.Error(), "is in effect") {
					t.Errorf("%s returns %v", name, err)
				}
			}
			return nil
		}))
	})
}

// A chunkserver that was expelled after the backup used to take part in the restore, and stay.
func TestRestoreKeepsChunkserverOut(t *testing.T) {
	withAccessRestore(t, Config{Chunkservers: 4}, func(r *accessRestore) {
		const expelled = dfs.ServerID(1)
		r.backUp()
		check(r.t, r.admin.RevokeMember(r.ctx, "chunkserver", expelled.String()))
		r.loseMaster()
		waiting, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		if err := r.StartMaster(waiting); err == nil {
			t.Fatal("the restore has relied on an expelled chunkserver")
		}
		r.restore(expelled)
		time.Sleep(2 * time.Minute)
		report, err := r.admin.ClusterReport(r.ctx)
		check(r.t, err)
		for _, s := range report.Servers {
			if (s.State == "live") == (s.Server == expelled) {
				t.Errorf("chunkserver %s is %s", s.Server, s.State)
			}
		}
	})
}
