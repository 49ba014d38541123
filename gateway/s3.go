package gateway

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/s3"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// DefaultS3Root is the directory that holds the buckets, unless S3.Root names another.
const DefaultS3Root = "/s3"

// S3 configures the S3 endpoint. It has its own listener, because the names of buckets would
// collide with the paths of the pages.
type S3 struct {
	// Listen is host:port, with the same restrictions as Config.Listen. If it is empty, the gateway
	// does not serve S3.
	Listen string
	// Root is the directory that holds the buckets. If it is empty, it is DefaultS3Root.
	Root string
	// Domain, if it is set, also lets clients address a bucket as BUCKET.Domain.
	Domain string
}

// S3Web opens the S3 endpoint to browsers and to users without a key. The zero value allows
// neither.
type S3Web struct {
	// CORSOrigins are the origins, such as https://app.example.org, whose pages may use the
	// endpoint. "*" stands for all.
	CORSOrigins []string
	// PublicBuckets are the buckets in which unsigned requests may read what "others" may read.
	PublicBuckets []string
}

var domainName = regexp.MustCompile(`^([a-z0-9_-]+\.)*[a-z][a-z0-9-]*$`)

// newS3 validates Config.S3 and creates the front end.
func (g *Gateway) newS3() error {
	cfg := &g.cfg.S3
	if err := g.checkListen("s3_listen", cfg.Listen); err != nil {
		return err
	}
	root, err := dfs.CleanLimit(cmp.Or(cfg.Root, DefaultS3Root))
	if err != nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "s3_root is %.200q: expected an absolute path without \"..\"", cfg.Root)
	}
	domain := strings.Trim(strings.ToLower(cfg.Domain), ". ")
	if cfg.Domain != "" && !domainName.MatchString(domain) {
		return dfserr.Errorf(dfserr.ErrInvalid, "s3_domain is %q: expected a host name such as s3.example.org, without a scheme or a port", cfg.Domain)
	}
	cfg.Domain = domain
	origins, err := parseOrigins(g.cfg.S3Web.CORSOrigins)
	if err = cmp.Or(err, g.checkPublicBuckets()); err != nil {
		return err
	}
	g.s3 = s3.New(s3.Config{
		Root: cmp.Or(root, "/"), Domain: domain, CORSOrigins: origins, PublicBuckets: g.cfg.S3Web.PublicBuckets,
		Cluster: g.cfg.Cluster, Names: g.cfg.Names, Logger: g.cfg.Logger.Named("s3"),
	})
	g.s3Server = g.newServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.record(w, r, g.serveS3) }))
	return nil
}

// parseOrigins returns origins as browsers send them.
func parseOrigins(list []string) (origins []string, _ error) {
	for _, text := range list {
		origin := strings.TrimSuffix(strings.ToLower(text), "/")
		if origin != "*" {
			u, err := url.Parse(origin)
			if err != nil || u.Hostname() == "" || origin != u.Scheme+"://"+u.Host || strings.Contains(origin, "*") {
				return nil, dfserr.Errorf(dfserr.ErrInvalid, "s3_cors_origins has %q: expected an origin such as https://app.example.org, or *", text)
			}
			origin = strings.TrimSuffix(origin, map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
		}
		origins = append(origins, origin)
	}
	return origins, nil
}

// nobody is the user of anonymous requests.
func nobody() client.Caller { return client.Caller{UID: auth.Nobody, GID: auth.Nobody} }

func (g *Gateway) checkPublicBuckets() error {
	for _, name := range g.cfg.S3Web.PublicBuckets {
		if !s3.IsBucketName(name) {
			return dfserr.Errorf(dfserr.ErrInvalid, "s3_public_buckets has %q: expected the name of a bucket", name)
		}
		if uid := g.cfg.Cluster.CountsAs(nobody()).UID; uid != auth.Nobody {
			return dfserr.Errorf(dfserr.ErrInvalid, "s3_public_buckets is set, but this gateway's login makes every request as user %d", uid)
		}
	}
	return nil
}

// S3URL returns the S3 endpoint of a started gateway, or "" if it has none. Its scheme and port are
// the gateway's own, also behind a reverse proxy.
func (g *Gateway) S3URL() string {
	if g.s3Listener == nil {
		return ""
	}
	return g.scheme() + "://" + net.JoinHostPort(g.s3Names()[0], portOf(g.s3Listener.Addr().String()))
}

// s3Names returns the host names of the S3 endpoint. The first is the one to advertise.
func (g *Gateway) s3Names() []string {
	switch cfg := g.cfg.S3; {
	case cfg.Listen == "":
		return nil
	case cfg.Domain != "":
		return []string{cfg.Domain, "*." + cfg.Domain, hostOf(cfg.Listen)}
	case g.public != nil && g.public.Port() == portOf(g.cfg.Listen) && isWildcard(cfg.Listen): // Another port is a proxy's.
		return []string{g.public.Hostname(), hostOf(cfg.Listen)}
	default:
		return []string{hostOf(cfg.Listen)}
	}
}

// serveS3 authenticates a request to the S3 endpoint and passes it on. Only a signature counts
// here, never a cookie, so the request's origin does not matter, and presigned links work on any
// website.
func (g *Gateway) serveS3(x *exchange, r *http.Request) {
	if r.RequestURI == "/healthz" && r.Header.Get("Authorization") == "" { // A request for a bucket of that name is signed.
		x.op, x.path = r.RequestURI, r.RequestURI
		g.serveHealth(x, r)
		return
	}
	q := g.s3.Parse(x, r)
	x.op, x.path, x.dst = q.Describe()
	x.id = q.ID()
	if q.IsPreflight() {
		q.ServePreflight()
		return
	}
	if q.IsAnonymous() {
		v := g.trustedPrincipal(nobody())
		g.recordPrincipal(x, v)
		v.ReadOnly, v.Scheduler = true, g.scheduler
		q.Serve(r.Context(), v, nil)
		return
	}
	s, err := q.Signature()
	if err != nil {
		q.Refuse(err)
		return
	}
	proof := client.KeyProof(s.KeyID, "")
	cred, k, refused := g.credentials.acquireSigned(r.Context(), s)
	if refused != nil {
		g.recordProof(r, proof, client.Key{}, refused)
		q.Refuse(refused.forS3())
		return
	}
	defer g.credentials.release(cred)
	g.recordProof(r, proof, cred.key, nil)
	if err := s.CheckTime(g.credentials.masterNow(k)); err != nil {
		q.Refuse(err)
		return
	}
	v, refused := g.credentials.principalOf(cred, cred.key)
	if refused != nil {
		q.Refuse(refused.forS3())
		return
	}
	g.recordPrincipal(x, v)
	v.Base, v.Scheduler = url.URL{Scheme: g.scheme(), Host: r.Host}, g.scheduler
	r, over := cancelWith(cred.alive, x.ResponseWriter, r)
	defer over()
	q.Serve(r.Context(), v, k.key)
}

// forS3 returns the refusal of a signature as an S3 error.
func (refused *refusal) forS3() error {
	code := s3err.InvalidAccessKeyID
	if refused.status != http.StatusUnauthorized {
		code = s3err.ServiceUnavailable
	} else if refused.why == wrongSignature {
		code = s3err.SignatureDoesNotMatch
	}
	return s3err.New(code, "%s", refused.why)
}
