package admin

import (
	"context"
	"errors"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runForget(ctx context.Context, sh *shell.Shell, args []string) error {
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	var servers []client.ServerReport
	for _, arg := range args {
		s, err := FindServer(r.Servers, arg)
		sh.Fail(cli.WithPath(arg, err))
		servers = append(servers, s)
	}
	if sh.Failed {
		return nil
	}
	plan := sh.Opts.On("plan")
	for i, s := range servers {
		arg := args[i]
		err := sh.FS.Cluster.RemoveChunkserver(ctx, s.Server, client.RemoveChunkserverOptions{DryRun: plan})
		if errors.Is(err, client.ErrRefused) {
			err = fmt.Errorf("cannot forget chunkserver %s at %s: %w", s.Server, s.Addr, err)
		}
		switch {
		case err != nil:
			sh.Fail(cli.WithPath(arg, err))
		case sh.JSON:
			sh.PrintJSON(map[string]any{"id": s.Server.String(), "address": s.Addr, "forgotten": !plan})
		case plan:
			sh.Printf("Chunkserver %s at %s can be forgotten. To forget it, run the command without --plan\n", s.Server, s.Addr)
		default:
			sh.Printf("Forgot chunkserver %s at %s\n", s.Server, s.Addr)
		}
	}
	return nil
}
