package snapcmd

import (
	"context"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// measurement is what `snapshot ls --measure` has found for one directory. A nil one adds nothing
// to a listing.
type measurement struct{ client.SnapshotUsage }

// measure returns nil for a directory that has no snapshots of its own.
func measure(ctx context.Context, sh *shell.Shell, dir shell.Operand, about client.SnapshotDir) (*measurement, error) {
	if about.Snapshots == 0 {
		sh.Notify("%s has no snapshots of its own. Measure the directory of which they were taken.", dir.Shown)
		return nil, nil
	}
	usage, err := sh.FS.Admin().MeasureSnapshots(ctx, dir.Path)
	if err != nil {
		return nil, cli.Explain(dir.Shown, err)
	}
	if usage.Unmeasured > 0 {
		sh.Notify("%s: warning: %d of the chunks that the snapshots of %s retain could not be measured, and count as whole. "+
			"Their chunkservers may be down or busy, or still be releasing a deleted snapshot.", sh.As, usage.Unmeasured, dir.Shown)
	}
	return &measurement{usage}, nil
}

func sizeOrBound(b client.MeasuredBytes) string {
	if b.IsBound {
		return "at most " + wording.Size(b.Bytes)
	}
	return wording.Size(b.Bytes)
}

// frees returns a snapshot's cell in the column FREES.
func (m *measurement) frees(s client.Snapshot) string {
	if m == nil || s.Inherited {
		return "-"
	}
	return sizeOrBound(m.Frees[s.ID])
}

// total returns the lines that follow the table.
func (m *measurement) total(sh *shell.Shell, dir shell.Operand) []string {
	if m == nil || sh.JSON {
		return nil
	}
	return []string{fmt.Sprintf("The snapshots of %s hold %s together.", sh.Text(dir.Shown), sizeOrBound(m.Together))}
}

// addTo adds the figures to a snapshot's line of --json; a documented format.
func (m *measurement) addTo(line shell.Object, s client.Snapshot) shell.Object {
	if m != nil && !s.Inherited {
		line["frees_bytes"], line["frees_is_bound"] = m.Frees[s.ID].Bytes, m.Frees[s.ID].IsBound
		line["together_bytes"], line["together_is_bound"], line["unmeasured_chunks"] = m.Together.Bytes, m.Together.IsBound, m.Unmeasured
	}
	return line
}
