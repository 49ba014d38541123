package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
	"dfs/testcluster"
)

// start returns the rig's cluster, and starts it if it is not running.
func (r *rig) start() *testcluster.Cluster {
	if r.cluster == nil {
		r.config.Dir = r.t.TempDir()
		config := r.config
		config.Chunkserver = func(i int, c *chunkserver.Config) {
			c.Clock = func() time.Time { return time.Unix(0, 0) } // it sends no time, and so cannot outvote the master's staged clock
			if r.config.Chunkserver != nil {
				r.config.Chunkserver(i, c)
			}
		}
		cluster, err := testcluster.Start(r.t.Context(), config)
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(func() { cluster.Close() })
		r.cluster = cluster
	}
	return r.cluster
}

// dial is the shell's way to the cluster. The client acts for the user in r.env.ids.
func (r *rig) dial(ctx context.Context, at cli.Target) (*client.Client, error) {
	network := r.start().Net.Host(testcluster.ClientHost(0))
	if r.hook != nil || r.tamper != nil {
		network, at.SameCluster = r.newRelay(network), false // the relay has no cluster id
	}
	return r.dialAs(ctx, network, at, client.Caller{UID: r.env.IDs.UID, GID: r.env.IDs.GID})
}

func (r *rig) dialAs(ctx context.Context, network rpc.Network, at cli.Target, who client.Caller) (*client.Client, error) {
	at.Masters, at.RunDir = r.cluster.Masters(), filepath.Join(r.config.Dir, "no-mounts")
	at.LoginDir = cmp.Or(r.login, filepath.Join(r.config.Dir, "no-logins"))
	cfg := at.Config(network)
	cfg.Caller, cfg.Logger = &who, nil
	return client.Dial(ctx, cfg)
}

// logIn starts the cluster with certificates, and makes the commands use that of one member.
func (r *rig) logIn(role auth.Role, name string, users auth.Users) {
	r.config.Certificates = true
	var err error
	if r.login, err = r.start().Login(role, name, users); err != nil {
		r.t.Fatal(err)
	}
}

// root returns the test's own client, which acts for root and is not intercepted.
func (r *rig) root() *client.Client {
	if r.client == nil {
		c, err := r.dialAs(r.t.Context(), r.start().Net.Host(testcluster.ClientHost(1)), cli.Target{}, client.Caller{})
		if err != nil {
			r.t.Fatal(err)
		}
		r.t.Cleanup(func() { c.Close() })
		r.client = c
	}
	return r.client
}

// content returns the bytes of a file, and whether it exists.
func (r *rig) content(path string) (string, bool) {
	data, err := r.root().ReadFile(r.t.Context(), path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.t.Fatal(err)
	}
	return string(data), err == nil
}

// names lists every path in the cluster.
func (r *rig) names() (all []string) {
	var list func(dir string)
	list = func(dir string) {
		entries, err := r.root().ReadDir(r.t.Context(), dir+"/")
		if err != nil {
			r.t.Fatal(err)
		}
		for _, e := range entries {
			if all = append(all, dir+"/"+e.Name()); e.IsDir() {
				list(dir + "/" + e.Name())
			}
		}
	}
	list("")
	slices.Sort(all)
	return all
}

// relay is the network of one command's client. It passes the client's calls on to the master, and
// calls hook before each, with the method's name and the path in the request, which may be
// relative. An error of hook is the call's result. hook also gets "data" for each frame's worth of
// bytes to or from a chunkserver. tamper may change a reply.
type relay struct {
	rpc.Network
	master   string
	listener net.Listener
	upstream *grpc.ClientConn
	hook     func(op, path string) error
	tamper   func(reply proto.Message)
	moved    atomic.Int64 // bytes to and from chunkservers
	mu       sync.Mutex
}

func (r *rig) newRelay(network rpc.Network) *relay {
	y := &relay{Network: network, master: r.cluster.Masters()[0], hook: r.hook, tamper: r.tamper}
	pool, server := rpc.NewPool(network, rpc.PoolOptions{}), rpc.NewServer(rpc.ServerOptions{})
	var err error
	if y.upstream, err = pool.Get(y.master); err == nil {
		y.listener, err = network.Listen(r.t.Context(), net.JoinHostPort(testcluster.ClientHost(0), "0"))
	}
	if err != nil {
		r.t.Fatal(err)
	}
	desc := dfsv1.Master_ServiceDesc
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			reply, err := y.call(ctx, m.MethodName, decode)
			return reply, dfserr.ToStatus(err)
		}
	}
	for i, s := range desc.Streams {
		desc.Streams[i].Handler = func(_ any, down grpc.ServerStream) error { return y.stream(&s, down) }
	}
	server.RegisterService(&desc, nil)
	rpc.RegisterHealth(server, func() error { return nil })
	rpc.RegisterCalls(server, rpc.ServerOptions{}, rpc.CallService{Desc: &desc})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(y.listener) })
	r.t.Cleanup(func() { pool.Close(); server.Stop(); serving.Wait() })
	return y
}

// messagesOf returns the full name of a method of the master, and an empty request and reply.
func messagesOf(method string) (name string, request, reply proto.Message) {
	m := dfsv1.File_dfs_v1_master_proto.Services().ByName("Master").Methods().ByName(protoreflect.Name(method))
	in, _ := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
	out, _ := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
	return "/dfs.v1.Master/" + method, in.New().Interface(), out.New().Interface()
}

func (y *relay) call(ctx context.Context, method string, decode func(any) error) (any, error) {
	name, request, reply := messagesOf(method)
	if err := decode(request); err != nil {
		return nil, err
	}
	// Pass on one call at a time, and none that the client has given up. Otherwise the cleanup
	// after a cancelled call could overtake that call.
	y.mu.Lock()
	defer y.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if y.hook != nil && !strings.HasSuffix(method, "Session") && method != "StatFs" { // Dial and Close make these
		path := ""
		switch q := request.(type) {
		case interface{ GetRef() *dfsv1.Ref }:
			path = string(q.GetRef().GetPath())
		case interface{ GetName() []byte }:
			path = string(q.GetName())
		}
		if err := y.hook(method, path); err != nil {
			return nil, err
		}
	}
	err := y.upstream.Invoke(context.WithoutCancel(ctx), name, request, reply)
	if err == nil && y.tamper != nil {
		y.tamper(reply)
	}
	return reply, err
}

func (y *relay) stream(desc *grpc.StreamDesc, down grpc.ServerStream) error {
	name, request, reply := messagesOf(desc.StreamName)
	up, err := y.upstream.NewStream(down.Context(), desc, name)
	if err != nil {
		return err
	}
	go func() { // ends with the stream
		for down.RecvMsg(request) == nil && up.SendMsg(request) == nil {
		}
		_ = up.CloseSend()
	}()
	for err == nil {
		if err = up.RecvMsg(reply); err == nil {
			if y.tamper != nil && desc.StreamName == "DiffSnapshots" {
				y.tamper(reply)
			}
			err = down.SendMsg(reply)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (y *relay) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == y.master {
		return y.Network.Dial(ctx, y.listener.Addr().String())
	}
	conn, err := y.Network.Dial(ctx, addr)
	if err != nil || y.hook == nil {
		return conn, err
	}
	return dataConn{conn, y}, nil
}

// dataConn is a relay's connection to a chunkserver.
type dataConn struct {
	net.Conn
	relay *relay
}

func (c dataConn) Read(p []byte) (int, error)  { return c.count(c.Conn.Read(p)) }
func (c dataConn) Write(p []byte) (int, error) { return c.count(c.Conn.Write(p)) }

func (c dataConn) count(n int, err error) (int, error) {
	if all := c.relay.moved.Add(int64(n)); err == nil && all/dfs.FrameSize != (all-int64(n))/dfs.FrameSize {
		err = c.relay.hook("data", "")
	}
	return n, err
}
