package cli

import (
	"context"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/rpc"
)

// OpTimeout is how long the client retries an operation while servers are unavailable. It exceeds
// the time of a failover or a restart, and is still short enough for a user to wait.
const OpTimeout = 30 * time.Second

// Config returns the configuration of a client that reaches the cluster over a network.
func (t Target) Config(network rpc.Network) client.Config {
	cfg := client.Config{
		Masters: t.Masters, SameCluster: t.SameCluster, Network: network, LoginDir: t.LoginDir, MachineDir: t.RunDir,
		OpTimeout: OpTimeout, Umask: uint32(t.Umask), Proxy: true,
	}
	if t.logLevel != "" && t.logLevel != "off" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: "client", Level: hclog.LevelFromString(t.logLevel), Output: os.Stderr})
	}
	if t.NoHedging {
		cfg.HedgeAfter = -1
	}
	if t.Limit != nil {
		t.Limit.configure(&cfg)
	}
	return cfg
}

// Network returns the network on which to reach the cluster. Another user may have taken the
// address of one that this user has started.
func (t Target) Network() rpc.Network {
	if t.started {
		return rpc.OwnTCP()
	}
	return rpc.TCP()
}

// Dial connects to a cluster. Its errors name the addresses and their source.
func Dial(ctx context.Context, where Target) (*client.Client, error) {
	c, err := client.Dial(ctx, where.Config(where.Network()))
	if err != nil {
		return nil, where.DialError(err)
	}
	return c, nil
}

// ClusterAdmin has the calls of the SDK that report or change the state of servers. It is an
// interface so that tests can stage states that a real cluster takes hours to reach.
type ClusterAdmin interface {
	ClusterReport(ctx context.Context) (*client.ClusterReport, error)
	StatFS(ctx context.Context) (client.FSStats, error)
	Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error)
	Fsck(ctx context.Context, path string, o client.FsckOptions, each func(client.Finding) error) (*client.FsckTotals, error)
	RevertFile(ctx context.Context, path string, o client.RevertOptions) ([]client.Reverted, error)
	RevertTree(ctx context.Context, dir string, o client.RevertOptions, each func(path string, k client.Reverted) error) error
	Losses(ctx context.Context, path string, each func(client.Loss) error) error
	ClearLosses(ctx context.Context, path string) (files int64, err error)
	Clients(ctx context.Context, each func(client.ClientInfo) error) error
	OpenFiles(ctx context.Context, path string, each func(client.OpenFile) error) error
	GiveUpChunk(ctx context.Context, chunk client.ChunkID, o client.GiveUpOptions) (awaited []client.Remnant, err error)
	RemoveChunkserver(ctx context.Context, id client.ServerID, o client.RemoveChunkserverOptions) error
	DrainChunkserver(ctx context.Context, id client.ServerID, o client.DrainOptions) (client.MovePlan, error)
	CancelDrain(ctx context.Context, id client.ServerID) error
	Rebalance(ctx context.Context, o client.RebalanceOptions) (client.RebalancePlan, error)
	CancelRebalance(ctx context.Context) error
	Masters(ctx context.Context) ([]client.MasterInfo, error)
	TransferLeadership(ctx context.Context, name string) error
	RemoveMaster(ctx context.Context, name string, o client.RemoveMasterOptions) error
	Settings(ctx context.Context) ([]client.Setting, error)
	SetSettings(ctx context.Context, values map[string]string) error
	Members(ctx context.Context) ([]client.Member, error)
	RevokeMember(ctx context.Context, role, name string) error
	CreateJoinToken(ctx context.Context, o client.TokenOptions) (string, error)
}
