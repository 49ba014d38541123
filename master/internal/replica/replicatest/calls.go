package replicatest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// The methods of calls. A proposal has the name of its command, except that Barrier is the one of
// Records.Barrier. Ping and Verify are kinds of the RPC Stat. Delete, Discard (lazily), Fence and
// ReleasePins are the kinds of DeleteReplicas. Report is the fleet's request for a chunk report.
const (
	metadataMethods = "View ReadBarrier AwaitCheck Barrier Reconfigure CutDone GarbageDone Keep Date Drain Renew " +
		"BeginEncode FinishEncode FinishDecode FinishRebuild"
	serverMethods = "Ping Stat Verify Sync Probe Activate CopyReplica Delete Discard Fence ReleasePins " +
		"DescribeStripe BuildFragment DecodeChunk RenewReplica Report"
)

// Call is a request of the leader to the metadata or to a server.
type Call struct {
	Method  string
	Server  dfs.ServerID  // 0 for the metadata
	Request proto.Message // a *dfsv1.Command or the request of an RPC, if the method has one
	Reply   proto.Message // Run sets it, and a hook may change or replace it

	run func() (proto.Message, error)
}

// Run carries the call out. A hook may also keep the call, and run it after it has returned.
func (call *Call) Run() (err error) {
	call.Reply, err = call.run()
	return err
}

// Hook handles a call, which takes effect only if the hook runs it. The caller gets the hook's
// error. A hook that waits must return when ctx ends.
type Hook func(ctx context.Context, call *Call) error

// Fail returns a hook under which calls fail without an effect.
func Fail(err error) Hook { return func(context.Context, *Call) error { return err } }

// LoseReply returns a hook under which calls take effect, and then fail.
func LoseReply(err error) Hook {
	return func(_ context.Context, call *Call) error {
		_, _ = call.run() // the caller is not to learn the outcome
		return err
	}
}

// Before returns a hook that calls f before each call takes effect.
func Before(f func()) Hook {
	return func(_ context.Context, call *Call) error {
		f()
		return call.Run()
	}
}

// After returns a hook that calls f between the effect of each call and its reply.
func After(f func()) Hook {
	return func(_ context.Context, call *Call) error {
		defer f()
		return call.Run()
	}
}

// Delay returns a hook under which calls take effect after d, unless their callers give up first.
func Delay(d time.Duration) Hook {
	return func(ctx context.Context, call *Call) error {
		if err := async.Sleep(ctx, d); err != nil {
			return err
		}
		return call.Run()
	}
}

// Until is like Delay, but waits until release is closed. With nil, calls never take effect.
func Until(release <-chan struct{}) Hook {
	return func(ctx context.Context, call *Call) error {
		select {
		case <-release:
			return call.Run()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Once limits a hook to the first call.
func Once(h Hook) Hook {
	var used atomic.Bool
	return func(ctx context.Context, call *Call) error {
		if used.Swap(true) {
			return call.Run()
		}
		return h(ctx, call)
	}
}

type hookKey struct {
	server dfs.ServerID
	method string
}

// Hook sets the hook for a method of the metadata or of all servers. nil removes it.
func (c *Cluster) Hook(method string, h Hook) { c.setHook(hookKey{0, method}, h) }

// Hook sets a hook for this server, which takes the place of the cluster's. nil removes it.
func (s *Server) Hook(method string, h Hook) { s.c.setHook(hookKey{s.ID, method}, h) }

func (c *Cluster) setHook(key hookKey, h Hook) {
	c.checkMethods(key.method)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hooks[key] = h
}

// checkMethods keeps a test from passing because it has misspelled a method.
func (c *Cluster) checkMethods(methods ...string) {
	for _, method := range methods {
		if !slices.Contains(strings.Fields(metadataMethods+" "+serverMethods), method) {
			c.t.Fatalf("package replicatest lists no method %q", method)
		}
	}
}

// Seen returns the calls of the methods in order of arrival, without their replies. It includes
// those that have failed or are in progress. Calls of View are not recorded.
func (c *Cluster) Seen(methods ...string) []Call {
	c.checkMethods(methods...)
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.calls), func(call Call) bool { return !slices.Contains(methods, call.Method) })
}

// Seen is Cluster.Seen for the calls to this server.
func (s *Server) Seen(methods ...string) []Call {
	return slices.DeleteFunc(s.c.Seen(methods...), func(call Call) bool { return call.Server != s.ID })
}

// ForgetCalls empties the record of calls.
func (c *Cluster) ForgetCalls() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls = nil
}

// dispatch records a call, and runs it or passes it to its hook.
func (c *Cluster) dispatch(ctx context.Context, call *Call) error {
	if call.run == nil {
		call.run = func() (proto.Message, error) { return call.Reply, nil }
	}
	c.mu.Lock()
	if call.Method != "View" {
		c.calls = append(c.calls, *call)
	}
	h := c.hooks[hookKey{call.Server, call.Method}]
	if h == nil {
		h = c.hooks[hookKey{0, call.Method}]
	}
	c.mu.Unlock()
	if h == nil {
		return call.Run()
	}
	return h(ctx, call)
}
