package main

import (
	"context"
	"fmt"

	"dfs/internal/quote"
)

// `dfs admin revert` accepts data loss for chunks whose better replicas will not return. See also
// remnants.go.

func revertVerb() *verb {
	return &verb{
		name: "revert", parent: "admin", usage: "[-plan] <path> ...",
		short: "Have files go on with the best that is left of them, where nothing better will come back",
		long: `A chunk that has only replicas of an earlier day waits for the chunkservers that may have newer ones, however long they are dead. 'dfs admin fsck' names them. Start them again if that is possible.
After this order what only they have is lost, also if they come back. The file can be read and written again, and may have bytes of an earlier day.
Chunks that need no such order stay as they are. Exit status 1: a chunk is not reverted; the message says what to do.`,
		flags: []flagDef{{name: "plan", help: "change nothing, and say with which replicas the files would go on"}},
		min:   1, printsJSON: true, run: runRevert,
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

func runRevert(ctx context.Context, sh *shell, args []string) error {
	plan := sh.opts.on("plan")
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		all, err := sh.fs.admin.Revert(ctx, o.path, plan)
		if err != nil {
			return err
		}
		taken := 0
		for _, k := range all {
			c := reverted{Path: o.shown, Index: k.Index, Chunk: k.Chunk.String(), Refusal: k.Refusal, Plan: plan}
			if c.Refusal != "" {
				sh.fail(withPath(o.shown, fmt.Errorf("chunk %d: %s", c.Index, c.Refusal)))
			} else {
				c.Taken = new(remnantOf(k.Taken))
				taken++
			}
			switch {
			case sh.json:
				sh.printJSON(c)
			case c.Refusal != "":
			case plan:
				sh.printf("%s: chunk %d would go on with the replica at %s: %s\n", o.shown, c.Index, c.Taken.name(), c.Taken.stateText())
			default:
				sh.printf("%s: chunk %d goes on with the replica at %s: %s\n", o.shown, c.Index, c.Taken.name(), c.Taken.stateText())
			}
		}
		switch {
		case sh.json:
		case len(all) == 0:
			sh.printf("%s: no chunk needs this\n", o.shown)
		case plan && taken > 0:
			sh.printf("What only others have would be lost. To do so: dfs admin revert %s\n", quote.Operand(o.path))
		}
		return nil
	})
}
