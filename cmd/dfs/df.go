package main

import (
	"context"
)

func runDf(ctx context.Context, sh *shell, args []string) error {
	t := table{right: []bool{false, true, true, true, true}}
	t.add("Filesystem", "Size", "Used", "Available", "Use%")
	human := sh.opts.on("h")
	row := func() error {
		s, err := sh.fs.admin.StatFS(ctx)
		if err != nil {
			return err
		}
		if sh.json {
			sh.printJSON(map[string]any{
				"filesystem": sh.fs.URI(), "capacity_bytes": s.Capacity, "used_bytes": s.Used, "free_bytes": s.Free,
				"inodes": s.Inodes, "chunks": s.Chunks, "data_bytes": s.DataBytes,
			})
			return nil
		}
		t.add(sh.fs.URI(), sizeText(s.Capacity, human), sizeText(s.Used, human), sizeText(s.Free, human), percent(s.Used, s.Capacity, 0)+"%")
		return nil
	}
	var err error
	if len(args) == 0 {
		err = row()
	} else {
		err = sh.eachOperand(ctx, args, true, nil, func(operand) error { return row() })
	}
	if !sh.json && len(t.rows) > 1 {
		t.print(sh.out)
	}
	return err
}
