package join

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/accounts"
	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/platform"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// A machine that has logged in can log in its local users. A mount, which holds the machine's
// certificate, listens on a socket in a directory that only root can write to. It gives each user
// who connects a one-day certificate for that user only. The kernel identifies the user
// (SO_PEERCRED).

// RunDir returns the directory of the login sockets: $DFS_RUN_DIR, or by default /run/dfs.
func RunDir() string { return cmp.Or(os.Getenv("DFS_RUN_DIR"), "/run/dfs") }

// socketSuffix ends the names of sockets.
const socketSuffix = ".login"

// Any local user can connect, and the mount serves all of them, so requests are bounded.
const (
	socketTimeout = 10 * time.Second // for one exchange
	maxRequest    = 4096             // bytes
	maxConcurrent = 64               // concurrent requests; others wait
)

// The JSON messages on a login socket.
type (
	loginRequest struct {
		PublicKey []byte `json:"public_key"`
	}
	loginReply struct {
		Masters []string `json:"masters"`
		// Deployment is absent when the mount does not know it, or is of an earlier release.
		Deployment  *dfs.Deployment `json:"deployment,omitempty"`
		Certificate []byte          `json:"certificate"`
		CA          []byte          `json:"ca"`
		Error       string          `json:"error"`
	}
)

// ServeLogins serves logins to this machine's users until the returned function is called. loginDir
// holds the machine's membership. Without one the cluster has no TLS, and ServeLogins only lets
// OnlyMounted find it. It serves nothing if dir cannot be created.
func ServeLogins(ctx context.Context, network rpc.Network, dir, loginDir string, masters []string, failed func(error)) (stop func(), err error) {
	m, err := Find(ctx, network, loginDir, masters)
	if err != nil {
		return func() {}, err
	}
	if m == nil {
		if stop, err := announce(ctx, dir, masters); err == nil {
			return stop, nil
		}
		return func() {}, nil // the users can still name the masters
	}
	if err := MakePublicDir(dir); err != nil {
		return func() {}, err
	}
	removeStale(dir)
	var path string
	for _, master := range m.Known(nil) { // a long host name may not fit
		path = filepath.Join(dir, fmt.Sprintf("%s.%d-%s%s", master, os.Getpid(), m.Holder.Identity().Cluster, socketSuffix))
		if len(path) <= fdpass.MaxPath {
			break
		}
	}
	lis, err := (&net.ListenConfig{}).Listen(ctx, "unix", path)
	if err == nil {
		err = os.Chmod(path, 0o666)
	}
	if err != nil {
		return func() {}, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxConcurrent)
	wg.Go(func() {
		for {
			conn, err := lis.Accept()
			if dfserr.IsShortage(err) && async.Sleep(ctx, time.Second) == nil {
				continue
			}
			if err != nil {
				return
			}
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				defer conn.Close()
				if err := serveLogin(ctx, network, conn.(*net.UnixConn), loginDir, masters); err != nil {
					failed(err)
				}
			})
		}
	})
	return func() {
		cancel()
		_ = lis.Close() // which removes the socket
		wg.Wait()
	}, nil
}

// socket is a mount's login socket for one cluster. Its name is MASTER.PID-CLUSTER.login; earlier
// releases omit the cluster.
type socket struct{ path, master, cluster string }

// socketsIn returns the login sockets in dir, including any that killed processes have left.
func socketsIn(dir string) (found []socket) {
	if !platform.Linux { // There are no mounts, and any user of Windows could create the directory.
		return nil
	}
	entries, _ := os.ReadDir(dir) // dir does not exist before the first mount
	for _, e := range entries {
		address, ok := strings.CutSuffix(e.Name(), socketSuffix)
		if i := strings.LastIndexByte(address, '.'); ok && i > 0 {
			_, cluster, _ := strings.Cut(address[i:], "-")
			found = append(found, socket{filepath.Join(dir, e.Name()), address[:i], cluster})
		}
	}
	return found
}

// removeStale removes sockets that killed processes have left.
func removeStale(dir string) {
	for _, s := range socketsIn(dir) {
		fdpass.RemoveStale("unix", s.path)
	}
}

// serveLogin answers one request.
func serveLogin(ctx context.Context, network rpc.Network, conn *net.UnixConn, loginDir string, masters []string) error {
	ctx, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	if err := conn.SetDeadline(time.Now().Add(socketTimeout)); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	var q loginRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxRequest)).Decode(&q); err != nil {
		return nil // a liveness check, or an incomplete request
	}
	var a loginReply
	reply, m, err := certify(ctx, network, conn, loginDir, masters, q.PublicKey)
	if err != nil {
		a.Error = err.Error()
	} else {
		a = loginReply{Masters: m.Known(nil), Deployment: m.Dial().Deployment, Certificate: reply.GetCertificate(), CA: reply.GetCa()}
	}
	return errors.Join(err, json.NewEncoder(conn).Encode(a))
}

// certify obtains a certificate for the user at the other end of conn.
func certify(
	ctx context.Context, network rpc.Network, conn *net.UnixConn, loginDir string, masters []string, publicKey []byte,
) (*dfsv1.JoinReply, *Membership, error) {
	m, err := Find(ctx, network, loginDir, masters) // reload it: it may have been renewed
	if err == nil && m == nil {
		err = dfserr.Errorf(dfserr.ErrNoAccess, "this machine is no longer logged in")
	}
	if err != nil {
		return nil, nil, err
	}
	uid, groups, err := peer(conn)
	if err != nil {
		return nil, nil, err
	}
	uid, gid, others := m.Holder.Users().As(uid, groups[0], groups[1:])
	users := auth.Users{First: uid, Last: uid, Groups: append([]uint32{gid}, others...)}.String()
	if users == "" {
		return nil, nil, dfserr.Errorf(dfserr.ErrNoAccess, "root cannot log in through a mount; run 'dfs login'")
	}
	reply, err := callMembers(ctx, network, m.Known(nil), m.Dial(), func(ctx context.Context, c dfsv1.MembersClient) (*dfsv1.JoinReply, error) {
		return c.Renew(ctx, &dfsv1.RenewRequest{PublicKey: publicKey, Users: users})
	})
	return reply, m, err
}

// peer returns the user at the other end of a socket, with the groups of the account and of the
// process, to which systemd or a container may have given more. The process's own group comes
// first.
func peer(conn *net.UnixConn) (uid uint32, groups []uint32, err error) {
	uid, gid, err := platform.Peer(conn)
	if err != nil {
		return 0, nil, err
	}
	ofProcess, err := platform.PeerGroups(conn)
	if err != nil {
		return 0, nil, err
	}
	others, err := accounts.System().Groups(uid)
	others = slices.Compact(slices.Sorted(slices.Values(append(others, ofProcess...))))
	return uid, append([]uint32{gid}, slices.DeleteFunc(others, func(g uint32) bool { return g == gid })...), err
}

// FromMachine returns a membership that a local mount issues to this user for the cluster, or nil
// if no mount does.
func FromMachine(ctx context.Context, dir string, masters []string) (*Membership, error) {
	var errs []error
	for _, s := range socketsIn(dir) {
		if !slices.Contains(masters, s.master) {
			continue
		}
		m, err := fromSocket(ctx, s.path)
		if err == nil {
			m.renew = func(ctx context.Context) (*Membership, error) { return FromMachine(ctx, dir, masters) }
			return m, nil
		}
		if !dfserr.IsRefused(err) && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return nil, errors.Join(errs...)
}

// fromAnyMount is FromMachine for addresses that no socket has in its name: it asks each mount, and
// returns the membership whose cluster has one of the addresses or answers there.
func fromAnyMount(ctx context.Context, network rpc.Network, dir string, masters []string) *Membership {
	mounted := Mounted(dir)
	mayEncrypt := func(addr string) bool { // only clusters on loopback addresses can be plain
		return !rpc.IsLoopback(addr) || errors.Is(probe(ctx, network, addr, auth.KeyHash{}), dfserr.ErrNoAccess)
	}
	if len(mounted) == 0 || !slices.ContainsFunc(masters, mayEncrypt) {
		return nil
	}
	for _, at := range mounted {
		m, err := FromMachine(ctx, dir, at)
		if m == nil || err != nil {
			continue // it may be another cluster altogether
		}
		if overlap(m.Known(nil), masters) {
			return m
		}
		if found, _ := findAnswering(ctx, network, []*Membership{m}, masters); found != nil {
			m.Through = func() []string { return masters }
			return m
		}
	}
	return nil
}

func fromSocket(ctx context.Context, path string) (*Membership, error) {
	ctx, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	key, public, err := auth.NewKey()
	if err == nil {
		err = errors.Join(conn.SetDeadline(deadline), json.NewEncoder(conn).Encode(loginRequest{PublicKey: public}))
	}
	var a loginReply
	if err == nil {
		err = json.NewDecoder(conn).Decode(&a)
	}
	if err != nil {
		return nil, err
	}
	if a.Error != "" {
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the mount on this machine refused the login: %s", a.Error)
	}
	h, err := auth.NewHolder(key, a.Certificate, a.CA)
	m := &Membership{Masters: a.Masters, Holder: h}
	if a.Deployment != nil {
		m.Deployment = *a.Deployment
	} else {
		m.Through = func() []string { return a.Masters }
	}
	return m, err
}

// Here returns the master addresses of the clusters that have a login socket on this machine.
func Here(dir string) []string { return rpc.Addresses(Mounted(dir)...) }

// Mounted is like Here, but returns one list per cluster. A cluster can have several addresses,
// because its mounts may have started under different leaders.
func Mounted(dir string) (clusters [][]string) {
	var ids []string
	for _, s := range socketsIn(dir) {
		i := slices.IndexFunc(clusters, func(at []string) bool { return slices.Contains(at, s.master) })
		if i < 0 && s.cluster != "" {
			i = slices.Index(ids, s.cluster)
		}
		if i < 0 {
			i, ids, clusters = len(ids), append(ids, s.cluster), append(clusters, nil)
		}
		clusters[i] = rpc.Addresses(clusters[i], []string{s.master})
	}
	return clusters
}
