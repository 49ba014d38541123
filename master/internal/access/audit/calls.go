package audit

import (
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/event"
	"dfs/internal/method"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls become audit events here (docs/design/security.md). The RPC server reports each answered
// or rejected call before it sends the reply (rpc.ServerOptions.Answered).

// Call logs a call and its outcome. authority is nil in a cluster without certificates.
func (l *Log) Call(ctx context.Context, a rpc.Answered, authority *pki.Authority) {
	refused := errors.Is(a.Err, fs.ErrPermission)
	if !refused && dfserr.ClassOf(a.Err) == dfserr.Backoff {
		return // the client will retry
	}
	e := event.Event{At: time.Now(), Addr: rpc.CallerAddr(ctx)}
	v := pki.PeerOf(ctx)
	if v != nil && v.Identity.Role != "" {
		e.Member = string(v.Identity.Role) + "/" + v.Identity.ID
	}
	claim.Callers(a.Request, func(c *dfsv1.Caller) { e.Key = c.GetKey()[:min(len(c.GetKey()), dfs.KeyIDLen)] })
	if v != nil && a.Err != nil && !authority.Knows(v) {
		if _, joins := a.Request.(*dfsv1.JoinRequest); joins || refused {
			setOutcome(&e, a.Err)
			l.unauthenticated.record(l, e)
		}
		return
	}
	if r, ok := a.Request.(*dfsv1.ChangeNamesRequest); ok {
		if r.GetIntents() {
			return // intents are logged when they are committed
		}
		if changes := writeBackEvents(e, r, a); len(changes) > 0 {
			l.Add(changes...)
			return
		}
	}
	if r, ok := a.Request.(*dfsv1.BatchRequest); ok && len(r.GetChanges()) > 0 {
		l.Add(batchEvents(e, r, a.Err)...)
		return
	}
	if describe(&e, a.Request, a.Reply); e.Op == "" && refused {
		describeOther(&e, a)
	}
	if e.Op != "" {
		setOutcome(&e, a.Err)
		l.Add(e)
	}
}

// Intents logs the intents that the leader committed for a member's session, with their
// outcomes. It does nothing on a nil Log.
func (l *Log) Intents(member string, r *dfsv1.ChangeNamesRequest, res *dfsv1.Result) {
	if l != nil {
		l.Add(writeBackEvents(event.Event{At: time.Now(), Member: member}, r,
			rpc.Answered{Reply: &dfsv1.ChangeNamesReply{Refused: res.GetRefused()}, Err: fsm.ResultError(res)})...)
	}
}

// setOutcome records a call's error in its event.
func setOutcome(e *event.Event, err error) {
	if err == nil {
		return
	}
	e.Refused, e.Error = errors.Is(err, fs.ErrPermission), dfserr.Reason(err)
	moves := e.Effect == event.Moved || e.Effect == event.Unsure
	if e.Effect = event.Nothing; moves && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
		e.Effect = event.Unsure // the rename may have happened anyway
	}
}

// writeBackEvents returns an event for each write-back change of a mount, with its own user, time
// and outcome. from holds the common fields.
func writeBackEvents(from event.Event, r *dfsv1.ChangeNamesRequest, a rpc.Answered) []event.Event {
	reply, _ := a.Reply.(*dfsv1.ChangeNamesReply)
	refused, changes := reply.GetRefused(), r.GetChanges()
	changes = changes[:min(len(changes), fsm.MaxNameChanges)] // a longer request was rejected
	events := make([]event.Event, 0, len(changes))
	for i, c := range changes {
		err := a.Err
		if len(refused) > 0 && int(refused[0].GetAt()) == i {
			err = dfserr.FromReason(refused[0].GetErrorReason(), refused[0].GetErrorText())
			refused = refused[1:]
		}
		e := from
		describe(&e, claim.Change(c), nil)
		if e.Op == "" {
			continue
		}
		e.User = userOf(c.GetCaller())
		if at := time.Unix(0, c.GetTimeNs()); at.Before(e.At) {
			e.At = at
		}
		if made := c.GetCreate(); made != nil {
			e.Effect, e.Inode = event.Found, dfs.InodeID(c.GetInode())
			uid, gid := c.GetCaller().GetUid(), c.GetCaller().GetGid()
			e.Perm = event.Perm(&uid, &gid, &made.Mode)
		}
		setOutcome(&e, err)
		events = append(events, e)
	}
	return events
}

// batchEvents returns the events of a batch, which all have the same outcome.
func batchEvents(from event.Event, r *dfsv1.BatchRequest, err error) (events []event.Event) {
	from.User = userOf(r.GetHeader().GetCaller())
	for _, c := range r.GetChanges()[:min(len(r.GetChanges()), dfs.BatchMax)] {
		e := from
		if method.Audit(&e, claim.Batched(c), nil); e.Op != "" {
			setOutcome(&e, err)
			events = append(events, e)
		}
	}
	return events
}

// describe fills in an event from a request. It leaves Op empty for a request that is not audited.
// reply may be nil.
func describe(e *event.Event, request, reply any) {
	if r, ok := request.(interface{ GetHeader() *dfsv1.MutationHeader }); ok {
		e.User = userOf(r.GetHeader().GetCaller())
	} else if r, ok := request.(interface{ GetCaller() *dfsv1.Caller }); ok {
		e.User = userOf(r.GetCaller())
	}
	method.Audit(e, request, reply)
	if joined, ok := reply.(*dfsv1.JoinReply); ok && e.Op != "" {
		// Prefer the name in the new certificate, because the token may have assigned it.
		if cert, err := x509.ParseCertificate(joined.GetCertificate()); err == nil {
			if who, err := auth.IdentityOf(cert); err == nil {
				e.Src = event.Text(dfs.MemberName(string(who.Role), who.ID))
			}
		}
	}
}

// describeOther describes calls that are audited only when they are refused.
func describeOther(e *event.Event, a rpc.Answered) {
	service, name, _ := strings.Cut(strings.TrimPrefix(a.Method, "/"), "/")
	if service == dfsv1.Cluster_ServiceDesc.ServiceName {
		return // chunkservers retry indefinitely
	}
	e.Op = strings.ToLower(name)
	switch r := a.Request.(type) {
	case interface{ GetRef() *dfsv1.Ref }:
		e.Src = method.PathOf(r.GetRef(), nil)
	case interface{ GetInode() uint64 }:
		e.Src = event.Path{Inode: dfs.InodeID(r.GetInode())}
	}
}

// userOf returns the effective user of a request, which may differ from the one that the client
// named (package callauth).
func userOf(c *dfsv1.Caller) string { return strconv.FormatUint(uint64(fsm.CallerOf(c).UID), 10) }
