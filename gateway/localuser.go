package gateway

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"sync"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/auth"
	"dfs/internal/localuser"
)

// This file identifies requests without a key, which only a cluster without certificates serves.

// connUserKey is the context key of a function that returns the user who has dialed a connection.
type connUserKey struct{}

// withConnUser is a server's ConnContext. The first request that needs the user asks the kernel.
func withConnUser(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connUserKey{}, sync.OnceValues(func() (uint32, error) { return localuser.Client(conn) }))
}

// localUser returns the user of this machine who has sent a request. ok is false if the request
// needs a key. A Host that is not loopback indicates DNS rebinding by a website, or a proxy.
func (g *Gateway) localUser(r *http.Request) (uid uint32, ok bool) {
	for _, passedOn := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		if r.Header.Get(passedOn) != "" {
			return 0, false
		}
	}
	proxied := !r.ProtoAtLeast(1, 1) // nginx proxies with HTTP/1.0 by default
	connUser, _ := r.Context().Value(connUserKey{}).(func() (uint32, error))
	if !g.insecure || g.public != nil || proxied || !isLoopback((&url.URL{Host: r.Host}).Hostname()) || connUser == nil {
		return 0, false
	}
	uid, err := connUser()
	return uid, err == nil
}

// localBrowser returns the principal of a local user's browser.
func (g *Gateway) localBrowser(uid uint32) (*frontend.Principal, *refusal) {
	if localuser.IsTrusted(uid) {
		return g.trustedPrincipal(g.cfg.Self), nil
	}
	return g.ordinaryPrincipal(uid)
}

// localProgram returns the principal of a local user's WebHDFS request. Only a trusted user can act
// as another. For the others, user.name and doas count as they do beside a key.
func (g *Gateway) localProgram(uid uint32, params url.Values) (*frontend.Principal, *refusal) {
	if localuser.IsTrusted(uid) {
		return g.namedPrincipal(claimedUser(params))
	}
	if refused := g.checkDoAs(uid, params.Get("doas")); refused != nil {
		return nil, refused
	}
	return g.ordinaryPrincipal(uid)
}

// ordinaryPrincipal returns the principal of a local user who is not trusted.
func (g *Gateway) ordinaryPrincipal(uid uint32) (*frontend.Principal, *refusal) {
	who, refused := g.account(uid)
	if refused != nil {
		return nil, refused
	}
	v := g.trustedPrincipal(who)
	v.FS, v.Scope = g.cfg.Cluster.Gateway().AsUser(who), "ordinary "+v.Scope
	return v, nil
}

// namedPrincipal returns the principal of a program that only states its user name. Without a name,
// the user is "nobody", the equivalent of dr.who in HDFS.
func (g *Gateway) namedPrincipal(name string) (*frontend.Principal, *refusal) {
	if name == "" {
		return g.trustedPrincipal(nobody()), nil
	}
	uid, ok := g.cfg.Names.UID(name)
	if !ok {
		return nil, unauthorized("user.name %.100q does not exist on the gateway's machine: use an existing user name or a numeric uid", name)
	}
	who, refused := g.account(uid)
	if refused != nil {
		return nil, refused
	}
	return g.trustedPrincipal(who), nil
}

// account returns a user with the groups of its account, if it has one.
func (g *Gateway) account(uid uint32) (client.Caller, *refusal) {
	who := client.Caller{UID: uid, GID: auth.Nobody}
	groups, err := g.cfg.Names.Groups(uid)
	if err != nil {
		return who, refusalOf(err)
	}
	if len(groups) > 0 {
		who.GID, who.Groups = groups[0], groups[1:]
	}
	return who, nil
}
