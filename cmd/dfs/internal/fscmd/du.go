package fscmd

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runDu(ctx context.Context, sh *shell.Shell, args []string) error {
	t := cli.Table{}
	if sh.Opts.On("v") {
		t.Add("SIZE", "DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS", "FULL_PATH_NAME")
	}
	human := sh.Opts.On("h")
	row := func(o shell.Operand) error {
		s, err := summarize(ctx, sh, o)
		if err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{"path": o.Shown, "length": s.Length, "disk_bytes": s.Space})
			return nil
		}
		t.Add(cli.SizeText(s.Length, human), cli.SizeText(s.Space, human), sh.Text(o.Shown))
		return nil
	}
	flush := func() {
		t.Print(sh.Out)
		t = cli.Table{}
	}
	err := sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if sh.Opts.On("s") || !o.IsDir() {
			return row(o)
		}
		items, err := sh.List(ctx, o)
		if err != nil {
			return err
		}
		for _, item := range items {
			if err := row(item); err != nil {
				sh.Fail(cli.WithPath(item.Shown, err))
			}
		}
		return nil
	})
	flush()
	return err
}
