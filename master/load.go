package master

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/method"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// answered is called for each call before its reply is sent.
func (m *Master) answered(ctx context.Context, a rpc.Answered) {
	m.meter.Answered(a)
	if errors.Is(a.Err, dfserr.ErrCorrupt) { // also on a stream, which has no confirmRefusal
		m.db.CheckSoon()
	}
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
	if method.Mutates(a.Request) {
		u = meter.Use{Changes: 1}
	}
	if a.Err == nil {
		u.Written, u.Read = method.InlineBytes(a.Request, a.Reply)
	}
	return u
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
