package keys

import (
	"crypto/hmac"
	"crypto/sha256"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// newSecret returns the secret for a request to create a key, token or code.
func (s *Service) newSecret(r *dfsv1.MakeKeyRequest, salt []byte) (string, error) {
	if s.authority == nil && r.GetKind() != dfsv1.KeyKind_KEY_KIND_KEY {
		// Tokens and codes never sign, and a sign-in must work while the seed cannot be written.
		return nonceSecret(r.GetNonce()), nil
	}
	return s.derivedSecret(salt)
}

// derivedSecret returns the secret that belongs to a salt. Every master can compute it again, to
// verify a signature.
func (s *Service) derivedSecret(salt []byte) (string, error) {
	if s.authority != nil {
		return dfs.KeySecret(s.authority.Permits.KeySecret(salt)), nil
	}
	seed, err := s.seed()
	if err != nil {
		return "", err
	}
	h := hmac.New(sha256.New, seed)
	h.Write(salt)
	return dfs.KeySecret(h.Sum(nil)), nil
}

// nonceSecret returns a secret that only the creator's request determines. Masters of earlier
// releases without a CA use it for keys too.
func nonceSecret(nonce []byte) string {
	sum := sha256.Sum256(append([]byte("secret "), nonce...))
	return dfs.KeySecret(sum[:])
}
