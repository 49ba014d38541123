package fscmd

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

func runDf(ctx context.Context, sh *shell.Shell, args []string) error {
	t := cli.Table{Right: []bool{false, true, true, true, true}}
	t.Add("Filesystem", "Size", "Used", "Available", "Use%")
	human, first, history := sh.Opts.On("h"), true, int64(0)
	row := func() error {
		s, err := sh.FS.Cluster.StatFS(ctx)
		if err != nil {
			return err
		}
		if first {
			first, history = false, historyBytes(ctx, sh)
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{
				"filesystem": sh.FS.URI(), "capacity_bytes": s.Capacity, "used_bytes": s.Used, "free_bytes": s.Free,
				"inodes": s.Inodes, "chunks": s.Chunks, "data_bytes": s.DataBytes, "history_bytes": history,
			})
			return nil
		}
		t.Add(sh.FS.URI(), cli.SizeText(s.Capacity, human), cli.SizeText(s.Used, human), cli.SizeText(s.Free, human), cli.Percent(s.Used, s.Capacity, 0)+"%")
		return nil
	}
	var err error
	if len(args) == 0 {
		err = row()
	} else {
		err = sh.EachOperand(ctx, args, true, nil, func(shell.Operand) error { return row() })
	}
	if !sh.JSON && len(t.Rows) > 1 {
		t.Print(sh.Out)
	}
	if !sh.JSON && history > 0 {
		sh.Notify("History keeps up to %s of removed and overwritten data, before replication. It gives way when space is short; see 'dfs snapshot history'.",
			wording.Size(history))
	}
	return err
}

func historyBytes(ctx context.Context, sh *shell.Shell) int64 {
	if h := sh.History(ctx); h != nil {
		return h.Retained
	}
	return 0
}
