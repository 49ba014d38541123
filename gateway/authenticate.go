package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"unicode"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/webhdfs"
)

// This file authenticates requests. A principal that has presented a key comes with a credential,
// which the caller must release.

// refusal is the status and reason with which the gateway rejects a request.
type refusal struct {
	status int
	why    string
}

func unauthorized(format string, args ...any) *refusal {
	return &refusal{http.StatusUnauthorized, fmt.Sprintf(format, args...)}
}

// refusalOf converts the error of a key or token RPC to a refusal.
func refusalOf(err error) *refusal {
	switch {
	case frontend.IsUnavailable(err):
		return &refusal{http.StatusServiceUnavailable, "the cluster's masters are not responding; try again in a moment"}
	case errors.Is(err, client.ErrNoAccess):
		return unauthorized("%v", err)
	case errors.Is(err, client.ErrTooBig):
		return &refusal{http.StatusForbidden, err.Error()}
	}
	return &refusal{http.StatusServiceUnavailable, err.Error()}
}

// headers sets the response headers that go with the status.
func (refused *refusal) headers(w http.ResponseWriter, to audience) {
	if refused.status == http.StatusUnauthorized && to == program {
		w.Header().Set("WWW-Authenticate", `Basic realm="dfs", charset="UTF-8"`)
	}
}

// trustedPrincipal returns the principal for an identity that needs no proof.
func (g *Gateway) trustedPrincipal(who client.Caller) *frontend.Principal {
	return &frontend.Principal{FS: g.cfg.Cluster.As(who), User: who, Scope: fmt.Sprint(who.UID, who.GID, who.Groups), Path: "/"}
}

// authenticateBrowser identifies the user of a request for a page.
func (g *Gateway) authenticateBrowser(r *http.Request) (*frontend.Principal, *credential, *refusal) {
	cookie, err := r.Cookie(g.cookie(r).Name)
	if err != nil {
		return g.withoutSignIn(r, "")
	}
	cred, refused := g.credentialOf(r, client.TokenProof(cookie.Value), client.KindToken)
	if refused != nil && refused.status == http.StatusServiceUnavailable {
		v, expired := g.credentials.unconfirmedPrincipal(client.TokenProof(cookie.Value))
		if v != nil {
			return v, nil, nil
		}
		refused = cmp.Or(expired, refused)
	}
	switch {
	case refused == nil && cred.key.Proxy():
		g.credentials.release(cred)
		refused = proxyInBrowser()
	case refused == nil:
		g.credentials.keepSignIn(cred)
		v, refused := g.credentials.principalOf(cred, cred.key)
		if refused != nil {
			g.credentials.release(cred)
			return nil, nil, refused
		}
		return v, cred, nil
	case refused.status == http.StatusUnauthorized:
		return g.withoutSignIn(r, "Your sign-in has expired or was revoked.")
	}
	return nil, nil, refused
}

// withoutSignIn identifies a browser by its local user, or refuses it with the given reason.
func (g *Gateway) withoutSignIn(r *http.Request, why string) (*frontend.Principal, *credential, *refusal) {
	uid, ok := g.localUser(r)
	if !ok {
		return nil, nil, unauthorized("%s", why)
	}
	v, refused := g.localBrowser(uid)
	return v, nil, refused
}

func proxyInBrowser() *refusal {
	return unauthorized("a proxy key cannot sign in to the web UI; run 'dfs web' to sign in as yourself")
}

// authenticateProgram identifies the user of a WebHDFS request.
func (g *Gateway) authenticateProgram(r *http.Request) (*frontend.Principal, *credential, *refusal) {
	params, err := frontend.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, nil, &refusal{http.StatusBadRequest, fmt.Sprintf("Cannot parse the query parameters: %v", err)}
	}
	if name := params.Get("user.name"); strings.ContainsFunc(name, notInUserName) {
		return nil, nil, &refusal{http.StatusBadRequest, fmt.Sprintf(`Invalid value for webhdfs parameter "user.name": %.100q is not a user name`, name)}
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	id, secret, basic := r.BasicAuth()
	proof, kind := client.TokenProof(token), client.KindToken
	switch delegation := params.Get("delegation"); {
	case basic:
		proof, kind = client.KeyProof(id, secret), client.KindKey
	case strings.EqualFold(scheme, "Bearer"):
	case delegation != "":
		proof = client.TokenProof(webhdfs.Token(delegation))
	default:
		if uid, ok := g.localUser(r); ok {
			v, refused := g.localProgram(uid, params)
			return v, nil, refused
		}
		return nil, nil, unauthorized("authentication required: send a key ('dfs key new') as the HTTP Basic user and password, or a token ('dfs key token') in the delegation parameter; user.name alone is not accepted")
	}
	cred, refused := g.credentialOf(r, proof, kind)
	if refused != nil {
		return nil, nil, refused
	}
	var v *frontend.Principal
	if cred.key.Proxy() {
		v, refused = g.proxyPrincipal(cred, params)
	} else {
		v, refused = g.keyPrincipal(cred, proof, params.Get("doas"))
	}
	if refused != nil {
		g.credentials.release(cred)
		return nil, nil, refused
	}
	return v, cred, nil
}

// claimedUser returns the name of the user for which a program claims to act.
func claimedUser(params url.Values) string {
	return cmp.Or(params.Get("doas"), params.Get("user.name"))
}

// notInUserName reports whether a character makes user.name malformed. Besides the names that HDFS
// accepts, the gateway takes numbers and the names of directory services, such as ann@example.org.
func notInUserName(c rune) bool {
	return !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune(`._-$@\+`, c)
}

// keyPrincipal returns the principal of a key's owner. It ignores user.name, because Hadoop sends
// the name of its local user there.
func (g *Gateway) keyPrincipal(cred *credential, proof client.Proof, doas string) (*frontend.Principal, *refusal) {
	v, refused := g.credentials.principalOf(cred, cred.key)
	if refused != nil {
		return nil, refused
	}
	if refused := g.checkDoAs(v.User.UID, doas); refused != nil {
		return nil, refused
	}
	v.Tokens = tokens{g, proof, cred.key}
	return v, nil
}

// checkDoAs refuses a doas parameter that names another user than uid.
func (g *Gateway) checkDoAs(uid uint32, doas string) *refusal {
	if doas == "" {
		return nil
	}
	if named, known := g.cfg.Names.UID(doas); !known || named != uid {
		return impersonationRefusal(g.cfg.Names.User(uid), doas, "this requires a proxy key, which an administrator creates with 'dfs key new --uids'")
	}
	return nil
}

// proxyPrincipal returns the principal of one of a proxy key's users. It cannot get tokens: a
// program would pass a token on to that user, and it would be valid for all of the key's users.
func (g *Gateway) proxyPrincipal(cred *credential, params url.Values) (*frontend.Principal, *refusal) {
	name := claimedUser(params)
	if name == "" || len(params["doas"]) > 1 || len(params["user.name"]) > 1 {
		return nil, unauthorized("a request with a proxy key must name exactly one user, in doas or user.name")
	}
	uid, known := g.cfg.Names.Account(name) // does not take a numeric login for a UID
	k, ok := cred.key.For(uid)
	switch id := cmp.Or(k.Of, k.ID); {
	case !known:
		return nil, impersonationRefusal(id, name, "the user does not exist on the gateway's machine")
	case !ok:
		return nil, impersonationRefusal(id, name, fmt.Sprintf("the key is limited to uids %d-%d", k.FirstUID, k.LastUID))
	case g.cfg.Cluster.CountsAs(client.Caller{UID: uid}).UID != uid:
		return nil, impersonationRefusal(id, name, "this gateway does not serve that user")
	}
	return g.credentials.principalOf(cred, k)
}

// impersonationRefusal refuses to act for another user, with the message that HDFS uses.
func impersonationRefusal(asker, other, why string) *refusal {
	return &refusal{http.StatusForbidden, fmt.Sprintf("User: %s is not allowed to impersonate %.100q: %s", asker, other, why)}
}

// credentialOf returns the credential for a proof, which must be of the given kind. A key's secret
// is accepted only as a password, so that users do not put it in a URL.
func (g *Gateway) credentialOf(r *http.Request, proof client.Proof, kind client.KeyKind) (*credential, *refusal) {
	cred, refused := g.credentials.acquire(r.Context(), proof)
	var key client.Key
	if refused == nil {
		if key = cred.key; key.Kind != kind {
			g.credentials.release(cred)
			cred, refused = nil, unauthorized("wrong kind of credential: send a key as user and password, send a token as delegation or Bearer, and open a link from 'dfs web' in a browser")
		}
	}
	g.recordProof(r, proof, key, refused)
	return cred, refused
}
