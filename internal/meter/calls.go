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

// refusalReasons returns the errors by which a server declines what it could do for another caller,
// or in better health. Others are answers: a name does not exist, a chunk has a new version.
func refusalReasons() [refusals]string {
	return [...]string{
		"NO_ACCESS", "NO_PERMIT", "PERMISSION", "NOT_PERMITTED", "READ_ONLY", "WRONG_CLUSTER",
		"NO_SPACE", "NO_LOCKS", "TOO_MANY_OPEN", "BUSY", "SAFE_MODE", "TOO_FEW_REPLICAS", "DISK_FAILED",
	}
}

const refusals = 13

// code returns a reason of package dfserr as figures name it.
func code(reason string) string { return strings.ToLower(reason) }

// method has the times of one method's calls.
type method struct {
	ok Histogram

	mu     sync.RWMutex
	failed map[string]*Histogram // guarded by mu; by reason, of which there is a closed list
}

// Serves names the methods whose calls are timed. Callers choose the names of any others.
func (m *Meter) Serves(services map[string]grpc.ServiceInfo) {
	methods := map[string]*method{}
	for service, info := range services {
		for _, f := range info.Methods {
			// The others last for as long as their clients do, or wait for what other clients do.
			if name := "/" + service + "/" + f.Name; !f.IsClientStream && name != dfsv1.Master_Watch_FullMethodName && name != dfsv1.Master_AwaitLock_FullMethodName {
				methods[name] = &method{failed: map[string]*Histogram{}}
			}
		}
	}
	m.methods.Store(&methods)
}

// Answered counts a call and its time.
func (m *Meter) Answered(a rpc.Answered) {
	reason := dfserr.Reason(a.Err)
	m.refuse(reason)
	if f := (*m.methods.Load())[a.Method]; f != nil {
		f.times(reason).Observe(a.Took)
	}
}

// Failed counts an error that is not that of a whole call, if it is a refusal.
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

// Calls is those of one method that have ended in the same way.
type Calls struct {
	Method string // such as "Master/GetAttr"
	Code   string // "ok", or the error, such as "not_exist"
	Times
}

// calls returns all that have occurred, in no order.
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

// Caller returns who makes the call that a handler's context belongs to. The users of a machine
// count as the machine. ok is false for other servers, and for strangers.
func Caller(ctx context.Context) (who Who, ok bool) {
	v, _ := rpc.Caller(ctx).(*auth.Visitor)
	if v == nil || v.Plain {
		who.IP, who.Name = rpc.CallerIP(ctx)
		return who, true
	}
	role := v.Admitted.Role
	return Who{Role: string(role), Name: v.Admitted.Name}, role != "" && role != auth.Chunkserver && role != auth.Master
}
