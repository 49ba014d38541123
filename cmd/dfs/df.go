package main

import (
	"context"
)

func runDf(ctx context.Context, sh *Shell, args []string) error {
	t := Table{Right: []bool{false, true, true, true, true}}
	t.Add("Filesystem", "Size", "Used", "Available", "Use%")
	human := sh.Opts.On("h")
	row := func() error {
		s, err := sh.FS.Admin.StatFS(ctx)
		if err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{
				"filesystem": sh.FS.URI(), "capacity_bytes": s.Capacity, "used_bytes": s.Used, "free_bytes": s.Free,
				"inodes": s.Inodes, "chunks": s.Chunks, "data_bytes": s.DataBytes,
			})
			return nil
		}
		t.Add(sh.FS.URI(), SizeText(s.Capacity, human), SizeText(s.Used, human), SizeText(s.Free, human), Percent(s.Used, s.Capacity, 0)+"%")
		return nil
	}
	var err error
	if len(args) == 0 {
		err = row()
	} else {
		err = sh.EachOperand(ctx, args, true, nil, func(Operand) error { return row() })
	}
	if !sh.JSON && len(t.Rows) > 1 {
		t.Print(sh.Out)
	}
	return err
}
