package meter

import (
	"context"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// refusalReasons returns the errors with which a server refuses a call that it could serve for
// another caller or in a healthier state. Other errors are normal results, such as a missing name
// or a stale chunk version.
func refusalReasons() [refusals]string {
	return [...]string{
		"NO_ACCESS", "NO_PERMIT", "PERMISSION", "NOT_PERMITTED", "READ_ONLY", "WRONG_CLUSTER",
		"NO_SPACE", "NO_LOCKS", "TOO_MANY_OPEN", "BUSY", "SAFE_MODE", "TOO_FEW_REPLICAS", "DISK_FAILED",
	}
}

const refusals = 13

// code returns the metrics label for a dfserr reason.
func code(reason string) string { return strings.ToLower(reason) }

// method holds the latency histograms of one RPC method.
type method struct {
	ok Histogram

	mu     sync.RWMutex
	failed map[string]*Histogram // guarded by mu; by reason, which is a closed set
}

// Serves registers the methods whose latency is measured. Other method names are ignored, because
// callers can choose them freely.
func (m *Meter) Serves(services map[string]grpc.ServiceInfo) {
	methods := map[string]*method{}
	for service, info := range services {
		for _, f := range info.Methods {
			// Skip calls that last as long as their client does, or that wait for other clients.
			if name := "/" + service + "/" + f.Name; !f.IsClientStream && name != dfsv1.Master_Watch_FullMethodName &&
				name != dfsv1.Master_AwaitLock_FullMethodName {
				methods[name] = &method{failed: map[string]*Histogram{}}
			}
		}
	}
	m.methods.Store(&methods)
}

// Answered records a completed call and its latency.
func (m *Meter) Answered(a rpc.Answered) {
	reason := dfserr.Reason(a.Err)
	m.refuse(reason)
	if f := (*m.methods.Load())[a.Method]; f != nil {
		f.times(reason).Observe(a.Took)
	}
}

// Failed counts err if it is a refusal. It is for errors that do not end a whole call.
func (m *Meter) Failed(err error) { m.refuse(dfserr.Reason(err)) }

func (m *Meter) refuse(reason string) {
	if reason == "" {
		return
	}
	for i, r := range refusalReasons() {
		if r == reason {
			m.refused[i].Add(1)
		}
	}
}

func (f *method) times(reason string) *Histogram {
	if reason == "" {
		return &f.ok
	}
	f.mu.RLock()
	h := f.failed[reason]
	f.mu.RUnlock()
	if h != nil {
		return h
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed[reason] == nil {
		f.failed[reason] = new(Histogram)
	}
	return f.failed[reason]
}

// Calls holds the latencies of one method's calls that had the same result.
type Calls struct {
	Method string // such as "Master/GetAttr"
	Code   string // "ok", or the error, such as "not_exist"
	Times
}

// calls returns every combination of method and result that has occurred, in no particular order.
func (m *Meter) calls() (all []Calls) {
	for name, f := range *m.methods.Load() {
		name = name[strings.LastIndexByte(name, '.')+1:]
		if t := f.ok.Times(); t.Count() > 0 {
			all = append(all, Calls{name, "ok", t})
		}
		f.mu.RLock()
		for reason, h := range f.failed {
			all = append(all, Calls{name, code(reason), h.Times()})
		}
		f.mu.RUnlock()
	}
	return all
}

// Caller identifies the client of the call that a handler's context belongs to. The users of a
// machine count as that machine. ok is false for other servers and for unauthenticated peers.
func Caller(ctx context.Context) (who Who, ok bool) {
	v, _ := rpc.Caller(ctx).(*auth.Peer)
	if v == nil || v.Plain {
		who.IP, who.Name = rpc.CallerIP(ctx)
		return who, true
	}
	role := v.Admitted.Role
	return Who{Role: string(role), Name: v.Admitted.Name}, role != "" && role != auth.Chunkserver && role != auth.Master
}
