package restore

import (
	"context"
	"crypto/subtle"
	"os"
	"path/filepath"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/datadir"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// tokenFile, in the data directory, has the token of the restore in progress.
	tokenFile = "join-token"
	tokenLife = 30 * 24 * time.Hour
)

// restoringMembers serves dfs.v1.Members during a restore. The restore waits for all chunkservers,
// so those whose certificates have expired or are lost must be able to get new ones.
//
// The backup's tokens and administrators may have been revoked since. Join therefore accepts only a
// token that this process has created, and that only a user of the master's directory can read.
type restoringMembers struct {
	dfsv1.UnimplementedMembersServer
	*pki.Authority
	inventory  *Inventory
	deployment dfs.Deployment
	token      auth.Token
	tokenPath  string
}

// createToken creates the token for Join, and writes it into dir.
func (s *restoringMembers) createToken(dir string) error {
	s.token, s.tokenPath = auth.NewToken(auth.Chunkserver, s.CA.KeyHash(), time.Now().Add(tokenLife)), filepath.Join(dir, tokenFile)
	return datadir.WriteFile(dir, tokenFile, []byte(s.token.String()+"\n"))
}

func (s *restoringMembers) removeToken() {
	_ = os.Remove(s.tokenPath) // no other server accepts the token
}

// advice tells the operator about the token.
func (s *restoringMembers) advice() string {
	return "a chunkserver that has its data but no certificate can join with the token in the master's " + s.tokenPath
}

// Join issues a chunkserver's certificate with its latest known admission number. Like a
// renewal, that changes no state, so the certificate stays valid if the restore is repeated.
func (s *restoringMembers) Join(ctx context.Context, r *dfsv1.JoinRequest) (*dfsv1.JoinReply, error) {
	valid := subtle.ConstantTimeCompare(r.GetSecret(), s.token.Secret[:]) == 1 && time.Now().Before(s.token.Ends)
	if !valid || auth.Role(r.GetRole()) != auth.Chunkserver || r.GetReplace() != "" {
		return nil, dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup: until that is done, only %s", s.advice())
	}
	id, err := dfs.ParseServerID(r.GetName())
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
	}
	known := s.inventory.member(id)
	if known.GetExpelled() {
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "chunkserver %s was expelled: repeat the restore with its id in --without", id)
	}
	if s.inventory.connected(id) {
		return nil, dfserr.Errorf(dfserr.ErrServerConflict, "chunkserver %s is running, so it needs no new certificate", id)
	}
	who := auth.Identity{Cluster: s.inventory.cfg.Cluster, Role: auth.Chunkserver, ID: id.String(), Admission: max(1, known.GetAdmission())}
	reply, err := s.Issue(who, r.GetPublicKey())
	if err != nil {
		return nil, err
	}
	s.inventory.cfg.Log.Info("member joined", "member", who.String(), "from", rpc.CallerAddr(ctx), "known", known != nil)
	reply.Deployment = string(s.deployment)
	return reply, nil
}

func (s *restoringMembers) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	who, err := s.Guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	if who.Role != auth.Chunkserver {
		return nil, dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup")
	}
	return s.Issue(who, r.GetPublicKey())
}
