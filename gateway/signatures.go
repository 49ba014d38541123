package gateway

import (
	"context"
	"net/http"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/signature"
	"dfs/internal/boottime"
)

const (
	// maxScopes bounds the signing keys of one credential. The client chooses the region, and with
	// it the scope.
	maxScopes = 16
	// signingKeyTTL is how long the gateway verifies signatures without the master. It limits the
	// time for which a correction of the master's clock goes unnoticed.
	signingKeyTTL = time.Minute
)

// signingKey is what the master has returned for a valid signature.
type signingKey struct {
	key        []byte    // nil for Signature Version 2
	masterTime time.Time // the master's clock at receivedAt
	receivedAt boottime.Instant
}

// masterNow estimates the master's clock, so that a gateway's own clock may be wrong.
func (cache *credentialCache) masterNow(k signingKey) time.Time {
	return k.masterTime.Add(cache.clock.Now().Sub(k.receivedAt))
}

// wrongSignature is the reason of a refusal that S3 reports as SignatureDoesNotMatch.
const wrongSignature = "the signature does not match the request; check the secret key, and that no proxy changes the host name, the path or a signed header"

// acquireSigned is acquire for a signed request. It does not check the signature's date.
func (cache *credentialCache) acquireSigned(ctx context.Context, s *signature.Signature) (*credential, signingKey, *refusal) {
	slot := cacheSlot{signer: client.KeyProof(s.KeyID, "").ID}
	if cred, k := cache.cachedSigner(slot, s.Scope); cred != nil {
		if !s.Verify(k.key) {
			cache.release(cred)
			return nil, k, unauthorized(wrongSignature)
		}
		return cred, k, nil
	}
	asked, askedAt := time.Now(), cache.clock.Now()
	var verdict client.Verdict
	refused := cache.askMaster(ctx, func(ctx context.Context) (why string, err error) {
		verdict, err = cache.master.CheckSignature(ctx, client.Signature{ID: s.KeyID, Scope: s.Scope, StringToSign: s.StringToSign, Value: s.Value})
		return verdict.Refusal, err
	})
	if verdict.Mismatch {
		refused = &refusal{http.StatusUnauthorized, wrongSignature}
	}
	if refused != nil {
		return nil, signingKey{}, refused
	}
	cred := cache.admit(slot, verdict.Key, asked, askedAt)
	k := signingKey{key: verdict.SigningKey, masterTime: verdict.Key.Ends.Add(-verdict.Key.Left), receivedAt: cache.clock.Now()}
	if k.key != nil {
		cache.mu.Lock()
		defer cache.mu.Unlock()
		if cred.signingKeys == nil || len(cred.signingKeys) >= maxScopes {
			cred.signingKeys = map[string]signingKey{}
		}
		cred.signingKeys[s.Scope] = k
	}
	return cred, k, nil
}

// cachedSigner acquires the credential in a slot if it has a current signing key for the scope.
func (cache *credentialCache) cachedSigner(slot cacheSlot, scope string) (*credential, signingKey) {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cred := cache.all[slot]
	if cred == nil || time.Since(cred.confirmedAt) >= confirmedFor {
		return nil, signingKey{}
	}
	k, known := cred.signingKeys[scope]
	if !known || cache.clock.Now().Sub(k.receivedAt) >= signingKeyTTL {
		return nil, signingKey{}
	}
	cred.requests++
	return cred, k
}
