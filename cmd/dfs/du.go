package main

import (
	"context"
)

func runDu(ctx context.Context, sh *shell, args []string) error {
	t := table{}
	if sh.opts.on("v") {
		t.add("SIZE", "DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS", "FULL_PATH_NAME")
	}
	human := sh.opts.on("h")
	row := func(o operand) error {
		s, err := sh.summarize(ctx, o)
		if err != nil {
			return err
		}
		if sh.json {
			sh.printJSON(map[string]any{"path": o.shown, "length": s.length, "disk_bytes": s.disk})
			return nil
		}
		t.add(sizeText(s.length, human), sizeText(s.disk, human), sh.text(o.shown))
		return nil
	}
	flush := func() {
		t.print(sh.out)
		t = table{}
	}
	err := sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		if sh.opts.on("s") || !o.isDir() {
			return row(o)
		}
		items, err := sh.list(ctx, o)
		if err != nil {
			return err
		}
		for _, item := range items {
			if err := row(item); err != nil {
				sh.fail(withPath(item.shown, err))
			}
		}
		return nil
	})
	flush()
	return err
}
