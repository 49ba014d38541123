package cli

import (
	"context"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
)

// OpTimeout is how long the client retries an operation while servers are unavailable. It exceeds
// the time of a failover or a restart, and is still short enough for a user to wait.
const OpTimeout = 30 * time.Second

// Dial connects to a cluster. Its errors name the addresses and their source.
func Dial(ctx context.Context, where Target) (*client.Client, error) {
	cfg := client.Config{Masters: where.Masters, LoginDir: where.LoginDir, MachineDir: where.RunDir, OpTimeout: OpTimeout, Umask: uint32(where.Umask)}
	if where.logLevel != "" && where.logLevel != "off" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: "client", Level: hclog.LevelFromString(where.logLevel), Output: os.Stderr})
	}
	c, err := client.Dial(ctx, cfg)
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
