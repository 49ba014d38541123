package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"dfs/client"
	"dfs/gateway/door"
	"dfs/gateway/webhdfs"
	"dfs/internal/auth"
)

// Who makes a request. A visit by a key comes with its pass, which the caller releases.

// refusal is why a request does not get in.
type refusal struct {
	status int
	why    string
}

func unknown(format string, args ...any) *refusal {
	return &refusal{http.StatusUnauthorized, fmt.Sprintf(format, args...)}
}

// refusalOf returns the refusal that an error of a call about keys comes to.
func refusalOf(err error) *refusal {
	switch {
	case door.Away(err):
		return &refusal{http.StatusServiceUnavailable, "the cluster's masters do not answer; try again in a moment"}
	case errors.Is(err, client.ErrNoAccess):
		return unknown("%v", err)
	case errors.Is(err, client.ErrTooBig):
		return &refusal{http.StatusForbidden, err.Error()}
	}
	return &refusal{http.StatusServiceUnavailable, err.Error()}
}

// headers sets what clients read besides the status.
func (no *refusal) headers(w http.ResponseWriter, to who) {
	switch {
	case no.status == http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "5")
	case no.status == http.StatusUnauthorized && to == program:
		w.Header().Set("WWW-Authenticate", `Basic realm="dfs", charset="UTF-8"`)
	}
}

// trusts reports whether a request's word counts for who makes it: the cluster trusts every program
// of this machine, and the request is one's. A name that is not loopback's is that of a website
// which has it lead here, or of a proxy.
func (g *Gateway) trusts(r *http.Request) bool {
	for _, passedOn := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header.Get(passedOn) != "" {
			return false
		}
	}
	proxied := !r.ProtoAtLeast(1, 1) // as nginx speaks unless it is told otherwise
	return g.open && g.public == nil && !proxied && isLoopback((&url.URL{Host: r.Host}).Hostname())
}

// onTrust returns the visit of somebody whose word counts.
func (g *Gateway) onTrust(who client.Caller) *door.Visit {
	return &door.Visit{FS: g.cfg.Cluster.As(who), User: who, Scope: fmt.Sprint(who.UID, who.GID, who.Groups), Path: "/"}
}

// browserVisit finds out who asks for a page.
func (g *Gateway) browserVisit(r *http.Request) (*door.Visit, *pass, *refusal) {
	cookie, err := r.Cookie(g.cookie(r).Name)
	if err != nil {
		if g.trusts(r) {
			return g.onTrust(g.cfg.Self), nil, nil
		}
		return nil, nil, unknown("")
	}
	v, p, no := g.byProof(r, client.TokenProof(cookie.Value), client.KindToken)
	switch {
	case no == nil || no.status != http.StatusUnauthorized:
	case g.trusts(r):
		return g.onTrust(g.cfg.Self), nil, nil
	default:
		no.why = "Your sign-in has ended."
	}
	return v, p, no
}

// programVisit finds out who asks by WebHDFS. With a proof, user.name says nothing: Hadoop sends
// the name of its local user along.
func (g *Gateway) programVisit(r *http.Request) (v *door.Visit, p *pass, no *refusal) {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	id, secret, basic := r.BasicAuth()
	switch delegation := parameter(r, "delegation"); {
	case basic:
		v, p, no = g.byProof(r, client.KeyProof(id, secret), client.KindKey)
	case strings.EqualFold(scheme, "Bearer"):
		v, p, no = g.byProof(r, client.TokenProof(token), client.KindToken)
	case delegation != "":
		v, p, no = g.byProof(r, client.TokenProof(webhdfs.Token(delegation)), client.KindToken)
	case g.trusts(r):
		v, no = g.named(cmp.Or(parameter(r, "doas"), parameter(r, "user.name")))
	default:
		no = unknown("this takes a key ('dfs key new'), as user and password, or a token of one ('dfs key token'), as delegation; user.name proves nothing here")
	}
	if other := parameter(r, "doas"); p != nil && other != "" {
		if uid, known := g.cfg.Names.UID(other); !known || uid != v.User.UID {
			g.passes.release(p)
			return nil, nil, &refusal{http.StatusForbidden, fmt.Sprintf("User: %s is not allowed to impersonate %.100q: a key asks as its own user", g.cfg.Names.User(v.User.UID), other)}
		}
	}
	return v, p, no
}

// named returns the visit of a program that only says who it is. One that says nothing is nobody,
// as it is dr.who in HDFS.
func (g *Gateway) named(name string) (*door.Visit, *refusal) {
	who := client.Caller{UID: auth.Nobody, GID: auth.Nobody}
	if name != "" {
		var ok bool
		if who.UID, ok = g.cfg.Names.UID(name); !ok {
			return nil, unknown("user.name %.100q is no user of the gateway's machine: give one that is, or a number", name)
		}
		if groups := g.cfg.Names.GroupsOf(who.UID); len(groups) > 0 {
			who.GID, who.Groups = groups[0], groups[1:]
		}
	}
	return g.onTrust(who), nil
}

// parameter returns the value of a parameter of the address, whose name counts in any case.
func parameter(r *http.Request, name string) string {
	for pair := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if key, value, _ := strings.Cut(pair, "="); strings.EqualFold(key, name) && value != "" {
			if text, err := url.QueryUnescape(value); err == nil {
				return text
			}
			return value
		}
	}
	return ""
}

// byProof returns the visit of somebody who shows a proof, which has to be of a kind. A key's own
// secret counts nowhere but as a password, so that nobody puts it into an address.
func (g *Gateway) byProof(r *http.Request, proof client.Proof, kind client.KeyKind) (*door.Visit, *pass, *refusal) {
	p, no := g.passes.admit(r.Context(), proof)
	if no != nil {
		return nil, nil, no
	}
	if p.key.Kind != kind {
		g.passes.release(p)
		return nil, nil, unknown("a key goes as user and password, a token as delegation or Bearer, and the link of 'dfs web' into a browser")
	}
	v := *g.passes.visitOf(p)
	v.Tokens = tokens{g, proof, p.key}
	return &v, p, nil
}
