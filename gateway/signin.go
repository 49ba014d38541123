package gateway

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// A browser signs in with a key or with the link from 'dfs web'. Its cookie holds a token that any
// gateway can verify. Signing out revokes the token.

const (
	signInLife = 12 * time.Hour
	signInName = "sign-in"
	maxForm    = 16 << 10 // bytes
)

// cookie returns the sign-in cookie, without a value. Browsers scope cookies by host and ignore the
// port, so the name distinguishes gateways on one host. SameSite=Lax keeps the user signed in when
// following a link from an alert or a chat. That is safe because no GET changes anything.
func (g *Gateway) cookie(r *http.Request) *http.Cookie {
	base := g.baseOf(r)
	sum := sha256.Sum256([]byte(base.Host + base.Path))
	c := &http.Cookie{
		Name: fmt.Sprintf("dfs-%x", sum[:4]), Path: cmp.Or(base.Path, "/"), Secure: base.Scheme == "https",
		HttpOnly: true, SameSite: http.SameSiteLaxMode,
	}
	switch {
	case c.Secure && c.Path == "/":
		c.Name = "__Host-" + c.Name
	case c.Secure:
		c.Name = "__Secure-" + c.Name
	}
	return c
}

func (g *Gateway) serveSignInPage(w http.ResponseWriter, r *http.Request) {
	g.pages.SignIn(w, r, g.baseOf(r), http.StatusOK, "")
}

func (g *Gateway) serveSignIn(w http.ResponseWriter, r *http.Request) {
	base := g.baseOf(r)
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := r.ParseForm(); err != nil {
		g.pages.SignIn(w, r, base, http.StatusBadRequest, "The form is incomplete. Try again.")
		return
	}
	proof, link := client.KeyProof(r.PostForm.Get("key"), r.PostForm.Get("secret")), r.PostForm.Get("code")
	if link != "" {
		proof = client.TokenProof(link[strings.LastIndexByte(link, '#')+1:])
	}
	key, refused := g.credentials.check(r.Context(), proof)
	g.recordProof(r, proof, key, refused)
	switch {
	case refused != nil:
	case key.Proxy():
		refused = proxyInBrowser()
	case link != "":
		refused = g.checkSameUser(r, key)
	}
	var token string
	if refused == nil {
		key, token, refused = g.makeToken(r.Context(), proof, signInName, signInLife)
	}
	if refused != nil {
		if link != "" && refused.status == http.StatusUnauthorized && !strings.Contains(refused.why, "gateway") {
			refused.why = "this link was already used or is more than a minute old; run 'dfs web' to get a new one"
		}
		g.pages.SignIn(w, r, base, refused.status, strings.ToUpper(refused.why[:1])+refused.why[1:]+".")
		return
	}
	c := g.cookie(r)
	c.Value, c.MaxAge = token, int(key.Left.Seconds()) // not Expires: the browser's clock may be wrong
	http.SetCookie(w, c)
	seeOther(w, base.Path+localPath(r.PostForm.Get("next")))
}

// checkSameUser refuses a sign-in link if the browser is signed in as a different user. Any website
// can send a browser to a link, and later uploads would then go to the link's creator (login CSRF).
func (g *Gateway) checkSameUser(r *http.Request, link client.Key) *refusal {
	shown, err := r.Cookie(g.cookie(r).Name)
	if err != nil {
		return nil
	}
	if now, refused := g.credentials.check(r.Context(), client.TokenProof(shown.Value)); refused == nil && now.UID != link.UID {
		return &refusal{
			http.StatusConflict,
			fmt.Sprintf("this link is for %s, and you are signed in as %s: sign out first", g.cfg.Names.User(link.UID), g.cfg.Names.User(now.UID)),
		}
	}
	return nil
}

// localPath returns the redirect target next if it is a path on this host, and "/" otherwise.
func localPath(next string) string {
	if !strings.HasPrefix(next, "/") || strings.HasPrefix(next, "//") ||
		strings.ContainsFunc(next, func(r rune) bool { return r == '\\' || r > unicode.MaxASCII || r <= ' ' }) {
		return "/"
	}
	return next
}

// seeOther is like http.Redirect, but does not clean the path.
func seeOther(w http.ResponseWriter, path string) {
	w.Header().Set("Location", path)
	w.WriteHeader(http.StatusSeeOther)
}

func (g *Gateway) serveSignOut(w http.ResponseWriter, r *http.Request) {
	c := g.cookie(r)
	c.MaxAge = -1
	http.SetCookie(w, c)
	if shown, err := r.Cookie(c.Name); err == nil {
		token := client.TokenProof(shown.Value)
		_, refused := g.credentials.check(r.Context(), token) // stops unauthenticated peers here
		if refused == nil {
			err = g.removeToken(r.Context(), token)
		} else {
			g.credentials.forget(token) // a copy of the cookie must not keep access to the last report
		}
		if frontend.IsUnavailable(err) || refused != nil && refused.status == http.StatusServiceUnavailable {
			g.pages.SignIn(w, r, g.baseOf(r), http.StatusServiceUnavailable,
				"This browser is signed out, but no master could be reached to revoke the sign-in. A copy of its cookie stays valid for up to 12 hours. Find it with 'dfs key list --tokens', and revoke it with 'dfs key remove'.")
			return
		}
	}
	seeOther(w, g.baseOf(r).Path+"/in")
}
