package main

import (
	"context"
)

func runDu(ctx context.Context, sh *Shell, args []string) error {
	t := Table{}
	if sh.Opts.On("v") {
		t.Add("SIZE", "DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS", "FULL_PATH_NAME")
	}
	human := sh.Opts.On("h")
	row := func(o Operand) error {
		s, err := summarize(ctx, sh, o)
		if err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{"path": o.Shown, "length": s.length, "disk_bytes": s.disk})
			return nil
		}
		t.Add(SizeText(s.length, human), SizeText(s.disk, human), sh.Text(o.Shown))
		return nil
	}
	flush := func() {
		t.Print(sh.Out)
		t = Table{}
	}
	err := sh.EachOperand(ctx, args, true, nil, func(o Operand) error {
		if sh.Opts.On("s") || !o.IsDir() {
			return row(o)
		}
		items, err := sh.List(ctx, o)
		if err != nil {
			return err
		}
		for _, item := range items {
			if err := row(item); err != nil {
				sh.Fail(WithPath(item.Shown, err))
			}
		}
		return nil
	})
	flush()
	return err
}
