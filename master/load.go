package master

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// answered is called for each call before its reply is sent.
func (m *Master) answered(ctx context.Context, a rpc.Answered) {
	m.meter.Answered(a)
	if isClients(a) {
		if who, ok := meter.Caller(ctx); ok {
			m.meter.Count(who, useOf(a))
		}
	}
	if m.audit != nil {
		m.audit.Call(ctx, a, m.authority)
	}
}

// isClients reports whether a call is a client call that has reached the leader.
func isClients(a rpc.Answered) bool {
	if r, ok := a.Request.(*dfsv1.ReportFailureRequest); ok && r.GetReporter() != 0 {
		return false // from a chunkserver; without certificates only this field shows that
	}
	return a.Request != nil && strings.HasPrefix(a.Method, "/dfs.v1.Master/") && !errors.Is(a.Err, dfserr.ErrNotLeader)
}

// useOf returns the usage to meter for a call. Its byte counts are those of inline data.
func useOf(a rpc.Answered) meter.Use {
	u := meter.Use{Looks: 1}
	if changes(a.Request) {
		u = meter.Use{Changes: 1}
	}
	if a.Err != nil {
		return u
	}
	switch r := a.Request.(type) {
	case *dfsv1.CreateRequest:
		u.Written = int64(len(r.GetData()))
		return u // the reply echoes the data
	case *dfsv1.WriteInlineRequest:
		u.Written = int64(len(r.GetData()))
	case *dfsv1.BatchRequest:
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()))
		}
	case *dfsv1.ChangeNamesRequest:
		if r.GetIntents() { // they are counted when the client commits them
			return u
		}
		for _, c := range r.GetChanges() {
			u.Written += int64(len(c.GetCreate().GetData()) + len(c.GetWrite().GetData()))
		}
	}
	if r, ok := a.Reply.(interface{ GetInlineData() []byte }); ok {
		u.Read = int64(len(r.GetInlineData()))
	}
	return u
}

// changes reports whether a request changes files, locks or sessions. The few calls with which
// administrators change the cluster count as reads.
func changes(request any) bool {
	switch r := request.(type) {
	case *dfsv1.BatchRequest:
		return len(r.GetChanges()) > 0
	case *dfsv1.OpenSessionRequest, *dfsv1.CloseSessionRequest, *dfsv1.AccessedRequest:
		return true
	case interface{ GetHeader() *dfsv1.MutationHeader }:
		return true
	}
	return false
}

// sampleLoop samples the meter, which computes rates from the samples.
func (m *Master) sampleLoop() {
	tick := time.NewTicker(meter.Every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m.meter.Sample(time.Now())
		case <-m.ctx.Done():
			return
		}
	}
}

// acquireSlot tracks legacy callers, and waits for an admission slot.
func (m *Master) acquireSlot(ctx context.Context, method string) (over func(), err error) {
	if l := m.leader.Load(); l == nil || l.MultiMaster.Load() {
		m.group.TrackLegacy(ctx)()
	}
	return m.limiter.Acquire(ctx, method)
}
