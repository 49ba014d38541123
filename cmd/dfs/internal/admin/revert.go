package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"unicode/utf8"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// `dfs admin revert` accepts data loss for chunks whose better replicas will not return. See also
// remnants.go.

func revertVerb() *shell.Verb {
	return &shell.Verb{
		Name: "revert", Parent: "admin", Usage: "[-plan] <path> ... | [-plan] -give-up <chunk> ...",
		Short: "Accept data loss: roll files back to their best surviving replicas",
		Long: `If only stale replicas of a chunk are reachable, the chunk stays unavailable until the chunkservers that may have newer replicas return, however long that takes. 'dfs admin fsck' lists those chunkservers. Restart them if you can, and revert only as a last resort.
A reverted file can be read and written again, but may be shorter, or contain outdated data or zeros. 'dfs admin losses' lists it. Writes that only the missing chunkservers have are lost permanently, even if those servers return. Snapshots that are newer than the last write of the surviving replica lose the chunk.
A chunk of which no replica is left loses all its data. The leader refuses that if the chunk was ever synced and all its chunkservers are down, because they may only be switched off.
A directory stands for all files below it that are known to be unreadable, without its snapshots. Chunks that do not need reverting are not changed. If a chunk cannot be reverted, the command says what to do, continues with the others, and exits with status 1.

With -give-up, the operands are the ids of chunks that only snapshots need, and of which no replica is complete. 'dfs admin fsck' prints them. The cluster stops waiting for these chunks, and deletes any replica that returns. Reading them in a snapshot fails, and the rest of the snapshots stays readable.

Examples:
  dfs admin revert --plan /data/events.db
  dfs admin revert /data
  dfs admin revert --give-up 00001a497c580004`,
		Flags: []shell.Flag{
			{Name: "plan", Help: "show what would happen, without changing anything"},
			{Name: "give-up", Help: "accept the loss of chunks that only snapshots need"},
		},
		Min: 1, PrintsJSON: true, Report: true, Run: runRevert,
	}
}

// reverted is the outcome for a chunk that could not recover by itself; see client.Reverted.
type reverted struct {
	Path      string   `json:"path"`
	PathBytes []byte   `json:"path_base64,omitempty"` // only if the path is not valid UTF-8
	Index     int64    `json:"index"`
	Chunk     string   `json:"chunk"`
	Taken     *remnant `json:"taken,omitempty"`
	Refusal   string   `json:"refusal,omitempty"`
	Plan      bool     `json:"plan"`
}

func runRevert(ctx context.Context, sh *shell.Shell, args []string) error {
	plan := sh.Opts.On("plan")
	if sh.Opts.On("give-up") {
		return giveUp(ctx, sh, args, plan)
	}
	files, err := sh.ExpandExisting(ctx, args, true, nil)
	if err != nil {
		return err
	}
	return sh.EachItem(ctx, files, nil, func(o shell.Operand) error { return revertOperand(ctx, sh, o, plan) })
}

// revertOperand reverts a file, or the files below a directory.
func revertOperand(ctx context.Context, sh *shell.Shell, o shell.Operand, plan bool) (err error) {
	out, options := revertOutput{sh: sh, plan: plan}, client.RevertOptions{DryRun: plan}
	if o.IsDir() {
		err = sh.FS.Cluster.RevertTree(ctx, o.Path, options, func(path string, k client.Reverted) error {
			out.print(strings.TrimSuffix(o.Shown, "/")+"/"+path, k)
			return nil
		})
	} else {
		var all []client.Reverted
		all, err = sh.FS.Cluster.RevertFile(ctx, o.Path, options)
		for _, k := range all {
			out.print(o.Shown, k)
		}
	}
	if refused, ok := errors.AsType[*client.RefusedError](err); err != nil && (!ok || refused.Reason != out.firstRefusal) {
		return err
	}
	switch {
	case sh.JSON:
	case out.taken == 0 && err == nil:
		sh.Printf("%s: no chunk needs to be reverted\n", o.Shown)
	case out.taken > 0 && plan:
		sh.Printf("Data that only other replicas have would be lost, also in snapshots. To revert, run: dfs admin revert %s\n", wording.QuoteOperand(o.Path))
	case out.taken > 0 && o.IsDir():
		sh.Printf("Reverted %s. To see what the files have lost, run: dfs admin losses\n", wording.Count(out.taken, "chunk"))
	}
	return nil
}

// revertOutput prints the outcomes of one operand's chunks.
type revertOutput struct {
	sh           *shell.Shell
	plan         bool
	taken        int
	firstRefusal string
}

func (out *revertOutput) print(path string, k client.Reverted) {
	sh, c := out.sh, reverted{Path: path, Index: k.Index, Chunk: k.Chunk.String(), Refusal: k.Refusal, Plan: out.plan}
	if !utf8.ValidString(path) {
		c.PathBytes = []byte(path)
	}
	if c.Refusal != "" {
		out.firstRefusal = cmp.Or(out.firstRefusal, c.Refusal)
		sh.Fail(cli.WithPath(path, fmt.Errorf("chunk %d: %s", c.Index, c.Refusal)))
	} else {
		c.Taken = new(remnantOf(k.Taken))
		out.taken++
	}
	switch {
	case sh.JSON:
		sh.PrintJSON(c)
	case c.Refusal != "":
	case c.Taken.Worth == "lost" && out.plan:
		sh.Printf("%s: chunk %d has no reachable replica; the file would end there, or have zeros in its place\n", path, c.Index)
	case c.Taken.Worth == "lost":
		sh.Printf("%s: chunk %d had no reachable replica; the file now ends there, or has zeros in its place\n", path, c.Index)
	case out.plan:
		sh.Printf("%s: chunk %d would revert to the replica at %s: %s\n", path, c.Index, c.Taken.name(), c.Taken.stateText())
	default:
		sh.Printf("%s: chunk %d reverted to the replica at %s: %s\n", path, c.Index, c.Taken.name(), c.Taken.stateText())
	}
}

// givenUp is the outcome of -give-up for a chunk; see client.Admin.GiveUpChunk.
type givenUp struct {
	Chunk   string    `json:"chunk"`
	Awaited []remnant `json:"awaited,omitempty"`
	Refusal string    `json:"refusal,omitempty"`
	Plan    bool      `json:"plan"`
}

func giveUp(ctx context.Context, sh *shell.Shell, args []string, plan bool) error {
	ids := make([]dfs.ChunkID, len(args))
	for i, arg := range args {
		var err error
		if ids[i], err = dfs.ParseChunkID(arg); err != nil {
			return cli.Usagef("-give-up takes the ids of chunks, which 'dfs admin fsck /' prints; %q is not one", arg)
		}
	}
	for _, id := range ids {
		var refusal string
		awaited, err := sh.FS.Cluster.GiveUpChunk(ctx, id, client.GiveUpOptions{DryRun: plan})
		switch {
		case errors.Is(err, client.ErrRefused):
			refusal = err.Error()
		case errors.Is(err, fs.ErrNotExist):
			refusal = "it no longer exists, or the id is wrong: no file or snapshot has it"
		case err != nil:
			return fmt.Errorf("chunk %s: %w", id, err)
		}
		c := givenUp{Chunk: id.String(), Refusal: refusal, Plan: plan}
		for _, r := range awaited {
			m := remnantOf(r)
			m.hidden = m.State == "live"
			c.Awaited = append(c.Awaited, m)
		}
		if refusal != "" {
			sh.Fail(fmt.Errorf("chunk %s: %s", id, refusal))
		}
		switch {
		case sh.JSON:
			sh.PrintJSON(c)
		case refusal != "":
		case plan:
			sh.Printf("Chunk %s would be lost permanently, even if a replica returns\n", id)
			printRemnants(sh, c.Awaited)
		default:
			sh.Printf("Chunk %s is given up. Reading it in a snapshot fails; the rest of the snapshots stays readable\n", id)
		}
	}
	return nil
}
