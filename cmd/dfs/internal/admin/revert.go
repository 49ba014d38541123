package admin

import (
	"context"
	"fmt"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/quote"
)

// `dfs admin revert` accepts data loss for chunks whose better replicas will not return. See also
// remnants.go.

func revertVerb() *shell.Verb {
	return &shell.Verb{
		Name: "revert", Parent: "admin", Usage: "[-plan] <path> ...",
		Short: "Accept data loss: roll files back to their best surviving replicas",
		Long: `If only stale replicas of a chunk are reachable, the chunk stays unavailable until the chunkservers that may have newer replicas return, however long that takes. 'dfs admin fsck' lists those chunkservers. Restart them if you can, and revert only as a last resort.
A reverted file can be read and written again, but may contain outdated data. Writes that only the missing chunkservers have are lost permanently, even if those servers return.
Chunks that do not need reverting are not changed. The exit status is 1 if a chunk could not be reverted; the message says what to do.

Example:
  dfs admin revert --plan /data/events.db`,
		Flags: []shell.Flag{{Name: "plan", Help: "show which replicas would be used, without changing anything"}},
		Min:   1, PrintsJSON: true, Run: runRevert,
	}
}

// reverted is the outcome for a chunk that could not recover by itself; see client.Reverted.
type reverted struct {
	Path    string   `json:"path"`
	Index   int64    `json:"index"`
	Chunk   string   `json:"chunk"`
	Taken   *remnant `json:"taken,omitempty"`
	Refusal string   `json:"refusal,omitempty"`
	Plan    bool     `json:"plan"`
}

func runRevert(ctx context.Context, sh *shell.Shell, args []string) error {
	plan := sh.Opts.On("plan")
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		all, err := sh.FS.Admin.Revert(ctx, o.Path, plan)
		if err != nil {
			return err
		}
		taken := 0
		for _, k := range all {
			c := reverted{Path: o.Shown, Index: k.Index, Chunk: k.Chunk.String(), Refusal: k.Refusal, Plan: plan}
			if c.Refusal != "" {
				sh.Fail(cli.WithPath(o.Shown, fmt.Errorf("chunk %d: %s", c.Index, c.Refusal)))
			} else {
				c.Taken = new(remnantOf(k.Taken))
				taken++
			}
			switch {
			case sh.JSON:
				sh.PrintJSON(c)
			case c.Refusal != "":
			case plan:
				sh.Printf("%s: chunk %d would revert to the replica at %s: %s\n", o.Shown, c.Index, c.Taken.name(), c.Taken.stateText())
			default:
				sh.Printf("%s: chunk %d reverted to the replica at %s: %s\n", o.Shown, c.Index, c.Taken.name(), c.Taken.stateText())
			}
		}
		switch {
		case sh.JSON:
		case len(all) == 0:
			sh.Printf("%s: no chunk needs to be reverted\n", o.Shown)
		case plan && taken > 0:
			sh.Printf("Data that only other replicas have would be lost. To revert, run: dfs admin revert %s\n", quote.Operand(o.Path))
		}
		return nil
	})
}
