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
		Short: "Have files go on with the best that is left of them, where nothing better will come back",
		Long: `A chunk that has only replicas of an earlier day waits for the chunkservers that may have newer ones, however long they are dead. 'dfs admin fsck' names them. Start them again if that is possible.
After this order what only they have is lost, also if they come back. The file can be read and written again, and may have bytes of an earlier day.
Chunks that need no such order stay as they are. Exit status 1: a chunk is not reverted; the message says what to do.`,
		Flags: []shell.Flag{{Name: "plan", Help: "change nothing, and say with which replicas the files would go on"}},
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
				sh.Printf("%s: chunk %d would go on with the replica at %s: %s\n", o.Shown, c.Index, c.Taken.name(), c.Taken.stateText())
			default:
				sh.Printf("%s: chunk %d goes on with the replica at %s: %s\n", o.Shown, c.Index, c.Taken.name(), c.Taken.stateText())
			}
		}
		switch {
		case sh.JSON:
		case len(all) == 0:
			sh.Printf("%s: no chunk needs this\n", o.Shown)
		case plan && taken > 0:
			sh.Printf("What only others have would be lost. To do so: dfs admin revert %s\n", quote.Operand(o.Path))
		}
		return nil
	})
}
