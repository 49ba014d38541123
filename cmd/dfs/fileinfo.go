package main

import (
	"context"
	"fmt"
	"strings"
)

func runFileinfo(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		var chunks []chunkInfo
		if o.info.Mode.IsRegular() && !o.info.Inline {
			var err error
			if chunks, err = sh.fs.Chunks(ctx, o.path); err != nil {
				return err
			}
		}
		if sh.json {
			sh.printJSON(sh.fileinfoJSON(o, chunks))
			return nil
		}
		w := sh.out
		sh.printf("%s: %s, %d bytes, inode %d", o.shown, typeText(o.info.Mode), o.info.Size, o.info.Inode)
		switch {
		case !o.info.Mode.IsRegular():
			fmt.Fprintln(w)
			return nil
		case o.info.Inline:
			fmt.Fprintln(w, ", stored in the inode")
			return nil
		}
		sh.printf(", %d chunks of %s, replication %d\n", len(chunks), humanSize(o.info.ChunkSize), o.info.Replication)
		for _, c := range chunks {
			sh.printf("  chunk %d: id %s version %d length %d, %d of %d replicas valid\n", c.Index, c.ID, c.Version, c.Length, validReplicas(c), c.Want)
			t := table{}
			for i, r := range c.Replicas {
				role := ""
				if i == 0 {
					role = "primary"
				}
				t.add("    replica", sh.text(r.Addr), "server "+r.Server, fmt.Sprintf("version %d", r.Version), fmt.Sprintf("length %d", r.Length), strings.ToUpper(r.State), role)
			}
			t.print(w)
		}
		return nil
	})
}

// fileinfoJSON is the documented form of `dfs fileinfo --json`.
func (sh *shell) fileinfoJSON(o operand, chunks []chunkInfo) any {
	type chunkRow struct {
		Index    int64         `json:"index"`
		ID       string        `json:"id"`
		Version  uint64        `json:"version"`
		Length   int64         `json:"length"`
		Want     int           `json:"want"`
		Replicas []replicaInfo `json:"replicas"`
	}
	rows := []chunkRow{}
	for _, c := range chunks {
		rows = append(rows, chunkRow(c))
	}
	return struct {
		infoRow
		Chunks []chunkRow `json:"chunks"`
	}{sh.infoJSON(o), rows}
}
