package main

import (
	"context"
	"fmt"
	"strings"

	"dfs/client"
)

func runFileinfo(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		var chunks []client.ChunkInfo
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
			sh.printf("  chunk %d: id %s version %d length %d, %d of %d replicas valid\n", c.Index, c.Chunk, c.Version,
				c.Length, validReplicas(c), c.Replication)
			t := table{}
			for i, r := range c.Replicas {
				role := ""
				if i == 0 {
					role = "primary"
				}
				t.add("    replica", sh.text(r.Addr), "server "+r.Server.String(), fmt.Sprintf("version %d", r.Version),
					fmt.Sprintf("length %d", r.Length), strings.ToUpper(r.State), role)
			}
			t.print(w)
		}
		return nil
	})
}

// fileinfoJSON returns the documented output of `dfs fileinfo --json`.
func (sh *shell) fileinfoJSON(o operand, chunks []client.ChunkInfo) any {
	type replicaRow struct {
		Server  string         `json:"server"`
		Addr    string         `json:"address"`
		Version client.Version `json:"version"`
		Length  int64          `json:"length"`
		State   string         `json:"state"`
	}
	type chunkRow struct {
		Index    int64          `json:"index"`
		ID       string         `json:"id"`
		Version  client.Version `json:"version"`
		Length   int64          `json:"length"`
		Want     int            `json:"want"`
		Replicas []replicaRow   `json:"replicas"`
	}
	rows := []chunkRow{}
	for _, c := range chunks {
		row := chunkRow{Index: c.Index, ID: c.Chunk.String(), Version: c.Version, Length: c.Length, Want: c.Replication}
		for _, r := range c.Replicas {
			row.Replicas = append(row.Replicas, replicaRow{r.Server.String(), r.Addr, r.Version, r.Length, r.State})
		}
		rows = append(rows, row)
	}
	return struct {
		infoRow
		Chunks []chunkRow `json:"chunks"`
	}{sh.infoJSON(o), rows}
}
