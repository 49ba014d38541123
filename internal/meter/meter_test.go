package meter

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

func second(n int) time.Time { return time.Unix(1000+int64(n), 0) }

func TestBuckets(t *testing.T) {
	for i := range bounded {
		if at, above := bucketOf(bound(i)), bucketOf(bound(i)+1); at != i || above != i+1 {
			t.Errorf("bucket %d ends at %v, which is in %d, and a nanosecond more in %d", i, bound(i), at, above)
		}
	}
	if bound(0) != 10*time.Microsecond || bound(7) != 75*time.Microsecond || bound(bounded-1) != 100*time.Second {
		t.Errorf("heartbeats would mean other times: %v, %v, %v", bound(0), bound(7), bound(bounded-1))
	}
	if low, high := bucketOf(-time.Hour), bucketOf(math.MaxInt64); low != 0 || high != bounded {
		t.Errorf("the extremes are in buckets %d and %d", low, high)
	}
}

// TestRates: a steady load gives the same rate from the first second on, whenever samples are
// taken, and drops to zero one window after it ends.
func TestRates(t *testing.T) {
	m, ann := New(second(0)), Who{Role: "client", Name: "ann"}
	for s := 1; s <= 60; s++ {
		if s <= 30 {
			m.Count(ann, Use{Looks: 3, Changes: 1, Read: 100, Written: 10})
			m.Stored.Add(30)
			m.Copied.Add(5)
		}
		if s < 10 || s > 24 { // in between the master is away, so no heartbeat takes samples
			m.Sample(second(s))
		}
		want := &dfsv1.Load{}
		switch {
		case s <= 30:
			want = &dfsv1.Load{
				Looks: 3, Changes: 1, Read: 100, Written: 10, Stored: 30, Copied: 5,
				Clients: []*dfsv1.Load_Client{{Name: "client/ann", Calls: 4, Read: 100, Written: 10}},
			}
		case s < 42:
			continue
		}
		if got := m.Load(second(s), 0); !proto.Equal(got, want) {
			t.Errorf("second %d: %v", s, got)
		}
	}
	if total := m.Totals(); len(m.clients) != 0 || total.Read != 3000 {
		t.Errorf("%d idle clients are remembered, %d bytes were read", len(m.clients), total.Read)
	}
}

// TestQuantilesOfSeveral: the cluster's quantiles are computed over all writes, not averaged over
// servers.
func TestQuantilesOfSeveral(t *testing.T) {
	fast, slow := New(second(0)), New(second(0))
	for i := range 1000 {
		if fast.SmallWrites.Observe(time.Duration(i+1) * time.Microsecond); i < 20 {
			slow.SmallWrites.Observe(45 * time.Millisecond)
		}
	}
	a, b := fast.Load(second(10), MaxReportedClients), slow.Load(second(10), MaxReportedClients)
	sum := Sum([]*dfsv1.Load{a, nil, b}, 20)
	for _, c := range []struct {
		got  int64
		want time.Duration
	}{
		{a.SmallWriteMedianNs, 500 * time.Microsecond},
		{a.SmallWriteP99Ns, 990 * time.Microsecond},
		{sum.SmallWriteMedianNs, 510 * time.Microsecond},
		{sum.SmallWriteP99Ns, 45 * time.Millisecond},
	} {
		if got := time.Duration(c.got); (got - c.want).Abs() > c.want/100 {
			t.Errorf("%v, want %v", got, c.want)
		}
	}
}

func TestVeryManyClients(t *testing.T) {
	m := New(second(0))
	m.Count(Who{Name: "busy"}, Use{Read: 1 << 30})
	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			for i := range maxClients {
				m.Count(Who{Name: fmt.Sprint(g, "-", i)}, Use{Looks: 1})
			}
			m.Sample(second(2))
		})
	}
	wg.Wait()
	l := m.Load(second(2), 2)
	if len(m.clients) != maxClients+1 || l.Looks != 4*maxClients/2 || len(l.Clients) != 2 {
		t.Fatalf("%d clients are remembered: %v", len(m.clients), l)
	}
	if first, rest := l.Clients[0], l.Clients[1]; first.Name != "busy" || rest.Name != "others" || rest.Calls != (3*maxClients+1)/2.0 {
		t.Errorf("the busiest: %v", l.Clients)
	}
}

func serving() *Meter {
	m := New(second(0))
	m.Serves(map[string]grpc.ServiceInfo{
		"a.v1.S":        {Methods: []grpc.MethodInfo{{Name: "Get"}, {Name: "Carry", IsClientStream: true}}},
		"dfs.v1.Master": {Methods: []grpc.MethodInfo{{Name: "Watch"}, {Name: "AwaitLock"}}},
	})
	return m
}

func TestCalls(t *testing.T) {
	m := serving()
	for _, a := range []rpc.Answered{
		{Method: "/a.v1.S/Get", Took: time.Second},
		{Method: "/a.v1.S/Get", Took: time.Second},
		{Method: "/a.v1.S/Get", Err: dfserr.Errorf(dfserr.ErrNotExist, "/secret")},
		{Method: "/a.v1.S/Carry", Err: dfserr.ErrNoAccess},
		{Method: dfsv1.Master_Watch_FullMethodName, Took: time.Minute},
		{Method: dfsv1.Master_AwaitLock_FullMethodName, Took: time.Minute},
		{Method: "/made/up", Err: dfserr.ErrNoAccess},
	} {
		m.Answered(a)
	}
	got := ""
	for _, c := range m.Totals().Calls {
		got += fmt.Sprintln(c.Method, c.Code, c.Count(), c.Sum)
	}
	if got != "S/Get ok 2 2s\nS/Get not_exist 1 0s\n" {
		t.Errorf("calls:\n%s", got)
	}
	if r := m.Load(second(4), 0).Refused; len(r) != 1 || !proto.Equal(r[0], &dfsv1.Load_Refusal{Reason: "no_access", Rate: 0.5, Total: 2}) {
		t.Errorf("refused: %v", r)
	}
	for _, reason := range refusalReasons() {
		if dfserr.Reason(dfserr.FromReason(reason, "")) != reason {
			t.Errorf("no error has the reason %q", reason)
		}
	}
}

func TestSound(t *testing.T) {
	for name, l := range map[string]*dfsv1.Load{
		"none":         nil,
		"negative":     {Read: -1},
		"not a number": {SmallWriteBuckets: []float64{math.NaN()}},
		"endless":      {Clients: []*dfsv1.Load_Client{{Written: math.Inf(1)}}},
		"escape":       {Clients: []*dfsv1.Load_Client{{Name: "\x1b[2J"}}},
		"long reason":  {Refused: []*dfsv1.Load_Refusal{{Reason: strings.Repeat("x", maxName+1)}}},
		"buckets":      {SmallWriteBuckets: make([]float64, buckets+1)},
		"clients":      {Clients: make([]*dfsv1.Load_Client, MaxReportedClients+1)},
	} {
		if Valid(l) {
			t.Errorf("%s: taken for sound", name)
		}
	}
}

// countCall returns what a master does for each call.
func countCall() func() {
	m := serving()
	ctx := peer.NewContext(context.Background(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}})
	return func() {
		m.Answered(rpc.Answered{Method: "/a.v1.S/Get", Took: time.Millisecond})
		who, _ := Caller(ctx)
		m.Count(who, Use{Looks: 1})
	}
}

func TestCountingAllocatesNothing(t *testing.T) {
	if n := testing.AllocsPerRun(100, countCall()); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkCall(b *testing.B) {
	call := countCall()
	for b.Loop() {
		call()
	}
}

// BenchmarkSum is the part of a report that grows with chunkservers and clients: 100 of each.
func BenchmarkSum(b *testing.B) {
	var loads []*dfsv1.Load
	for s := range 100 {
		m := New(second(0))
		for c := range 100 {
			m.Count(Who{Role: "client", Name: fmt.Sprint(c)}, Use{Read: int64(1 + (s+c)%100)})
			m.SmallWrites.Observe(time.Duration(c) * time.Millisecond)
		}
		loads = append(loads, m.Load(second(10), MaxReportedClients))
	}
	for b.Loop() {
		Sum(loads, 20)
	}
}
