package masters

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// scriptedVoter is a master that gives the same answer to all intents.
type scriptedVoter struct {
	dfsv1.UnimplementedMasterServer
	reply *dfsv1.WitnessReply
	err   error
}

func (v *scriptedVoter) Witness(context.Context, *dfsv1.WitnessRequest) (*dfsv1.WitnessReply, error) {
	return v.reply, v.err
}

// A close returns on the strength of its intents only if every later leader will have them.
func TestWitnessNeedsAllVotersInOneTerm(t *testing.T) {
	type script func(leader, follower *scriptedVoter)
	for name, tc := range map[string]struct {
		change script
		want   error
	}{
		"all have logged them":             {func(_, _ *scriptedVoter) {}, nil},
		"a follower refuses":               {func(_, f *scriptedVoter) { f.err = dfserr.ErrNoSpace }, dfserr.ErrNoSpace},
		"a follower is in a later term":    {func(_, f *scriptedVoter) { f.reply.Term++ }, dfserr.ErrBusy},
		"a follower is in an earlier term": {func(_, f *scriptedVoter) { f.reply.Term-- }, dfserr.ErrBusy},
		"another master has its address":   {func(_, f *scriptedVoter) { f.reply.Master++ }, dfserr.ErrBusy},
		"the leader has become a follower": {func(l, _ *scriptedVoter) { l.reply.Voters = nil }, dfserr.ErrNotLeader},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var list []*dfsv1.Voter
				var masters []*scriptedVoter
				for id := uint64(1); id <= 3; id++ {
					list = append(list, &dfsv1.Voter{Master: id, Addr: fmt.Sprint("masters:", id)})
					masters = append(masters, &scriptedVoter{reply: &dfsv1.WitnessReply{Master: id, Term: 7}})
				}
				masters[0].reply.Voters = list
				tc.change(masters[0], masters[2])
				net := memnet.New()
				for i, v := range masters {
					serveMaster(t, net.Host("masters"), list[i].GetAddr(), v)
				}
				m := New(Config{
					Addrs: []string{list[0].GetAddr()}, Pool: rpc.NewPool(net.Host("client"), rpc.PoolOptions{}),
					Boot: boottime.New(nil), Logger: hclog.NewNullLogger(),
				})
				defer m.Close()
				for _, when := range []string{"before", "after"} {
					if _, err := m.Witness(t.Context(), &dfsv1.WitnessRequest{}, func() {}); !errors.Is(err, tc.want) {
						t.Errorf("%s the client knows the voters, the result is %v, want %v", when, err, tc.want)
					}
				}
			})
		})
	}
}

// serveMaster serves a master's calls until the test ends.
func serveMaster(t *testing.T, network rpc.Network, addr string, impl dfsv1.MasterServer) {
	l, err := network.Listen(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	s := rpc.NewServer(rpc.ServerOptions{})
	dfsv1.RegisterMasterServer(s, impl)
	rpc.RegisterCalls(s, rpc.ServerOptions{}, rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: impl})
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) }) // It ends with Stop.
	t.Cleanup(func() { s.Stop(); serving.Wait() })
}
