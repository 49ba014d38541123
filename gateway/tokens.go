package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// This file issues tokens to programs that present a key.

const (
	tokenLife = 7 * 24 * time.Hour // the maximum lifetime in HDFS
	// maxExpiresIn caps the lifetime that /token advertises. Hadoop refreshes a token only 30 s
	// before that time, and its streams fail when the token that they started with expires.
	maxExpiresIn = time.Hour
)

func (g *Gateway) makeToken(ctx context.Context, of client.Proof, name string, life time.Duration) (client.Key, string, *refusal) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	key, token, err := g.cfg.Cluster.Gateway().MakeToken(ctx, of, name, life)
	if err != nil {
		return key, "", refusalOf(err)
	}
	return key, token, nil
}

func (g *Gateway) removeToken(ctx context.Context, token client.Proof) error {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	err := g.cfg.Cluster.Gateway().RemoveToken(ctx, token)
	g.credentials.forget(token)
	return err
}

// tokens implements frontend.Tokens for one principal.
type tokens struct {
	g     *Gateway
	proof client.Proof
	key   client.Key
}

// New implements frontend.Tokens.
func (t tokens) New(ctx context.Context) (string, time.Time, error) {
	key, token, err := t.g.cfg.Cluster.Gateway().MakeToken(ctx, t.proof, "delegation", tokenLife)
	return token, key.Ends, err
}

// Ends implements frontend.Tokens.
func (t tokens) Ends(ctx context.Context, token string) (time.Time, error) {
	key, why, err := t.g.cfg.Cluster.Gateway().Check(ctx, client.TokenProof(token))
	if err == nil && (why != "" || key.Kind != client.KindToken || key.UID != t.key.UID) {
		err = fmt.Errorf("%s: %w", cmp.Or(why, "the token does not belong to this user"), client.ErrPermission)
	}
	return key.Ends, err
}

// Cancel implements frontend.Tokens.
func (t tokens) Cancel(ctx context.Context, token string) error {
	if _, err := t.Ends(ctx, token); err != nil {
		return err
	}
	return t.g.removeToken(ctx, client.TokenProof(token))
}

// bearer is a token issued by /token. All callers with the same key share it during the first half
// of its life, so that a job's thousand workers do not create a thousand records at the master.
type bearer struct {
	token     string
	expiresAt time.Time
	halfWay   time.Time
}

// serveToken exchanges a key for a token by the OAuth 2 client credentials grant (RFC 6749 §4.4),
// which is how Hadoop's client authenticates without Kerberos.
func (g *Gateway) serveToken(w http.ResponseWriter, r *http.Request) {
	answer := func(status int, body map[string]any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(body) // fails only if the client has disconnected
	}
	fail := func(status int, code, why string) {
		answer(status, map[string]any{"error": code, "error_description": why})
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	// Hadoop's client labels its form as JSON.
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if err := r.ParseForm(); err != nil {
		fail(http.StatusBadRequest, "invalid_request", "expected a form with grant_type, client_id and client_secret")
		return
	}
	if grant := r.PostForm.Get("grant_type"); grant != "client_credentials" && grant != "" {
		fail(http.StatusBadRequest, "unsupported_grant_type", "grant_type must be client_credentials")
		return
	}
	id, secret, ok := r.BasicAuth()
	if !ok {
		id, secret = r.PostForm.Get("client_id"), r.PostForm.Get("client_secret")
	}
	b, refused := g.bearerOf(r, client.KeyProof(id, secret))
	if refused == nil {
		answer(http.StatusOK, map[string]any{
			"access_token": b.token, "token_type": "Bearer",
			"expires_in": int(min(time.Until(b.expiresAt), maxExpiresIn).Seconds()),
		})
		return
	}
	refused.headers(w, program)
	if refused.status == http.StatusServiceUnavailable {
		fail(refused.status, "temporarily_unavailable", refused.why)
	} else {
		fail(refused.status, "invalid_client", refused.why)
	}
}

func (g *Gateway) bearerOf(r *http.Request, proof client.Proof) (bearer, *refusal) {
	cred, refused := g.credentialOf(r, proof, client.KindKey)
	if refused != nil {
		return bearer{}, refused
	}
	defer g.credentials.release(cred)
	ctx, cancel := frontend.WithMasterTimeout(r.Context()) // before the lock: earlier holders time out no later
	defer cancel()
	cred.bearerMu.Lock()
	defer cred.bearerMu.Unlock()
	if time.Now().Before(cred.bearer.halfWay) {
		if _, refused := g.credentials.check(ctx, client.TokenProof(cred.bearer.token)); refused == nil || refused.status != http.StatusUnauthorized {
			return cred.bearer, refused
		}
	}
	asked := time.Now()
	key, token, refused := g.makeToken(ctx, proof, "oauth2", tokenLife)
	cred.bearer = bearer{token, asked.Add(key.Left), asked.Add(key.Left / 2)}
	g.credentials.keepUntil(cred, cred.bearer.halfWay)
	return cred.bearer, refused
}
