package admin

import (
	"context"
	"errors"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// checkTree runs the check and shows its progress on a terminal. If the check ends early, checkTree
// prints the problems found so far, which a resumed run does not repeat, and says how to resume.
func checkTree(ctx context.Context, sh *shell.Shell, o shell.Operand, opts fsckOptions) ([]finding, *client.FsckTotals, error) {
	var found []finding
	cursor := opts.resume
	progress := fsckProgress{sh: sh}
	totals, err := sh.FS.Fsck(ctx, o.Path, client.FsckOptions{
		Resume:           opts.resume,
		ListOpen:         opts.openForWrite,
		ListGivenUp:      true,
		ListMisplaced:    true,
		ListCut:          true,
		AllLengths:       opts.lengths,
		ListStorage:      opts.storage,
		IncludeSnapshots: opts.snapshots,
		Progress: func(sofar *client.FsckTotals, next string) {
			cursor = next
			progress.show(sofar.Files)
		},
	}, func(f client.Finding) error {
		found = append(found, findingOf(f))
		return nil
	})
	progress.end()
	if err == nil || cursor == "" {
		return found, totals, err
	}
	switch {
	case sh.JSON:
		for _, f := range found {
			sh.PrintJSON(f)
		}
	case opts.listCorrupt:
		listCorrupt(sh, found)
	default:
		fsckFindings(sh, found)
	}
	if !errors.Is(err, dfserr.ErrInvalid) { // otherwise the cursor is of no use
		operands := wording.Quote(o.Shown)
		if opts.snapshots {
			operands += " -includeSnapshots"
		}
		if opts.lengths {
			operands += " -lengths"
		}
		sh.Notify("fsck: the check is incomplete; to continue it, run: dfs fsck %s -resume %s", operands, cursor)
	}
	return nil, nil, err
}

// fsckProgress shows the number of checked files on a terminal. It appears after the first page, so
// a check of a small tree shows nothing.
type fsckProgress struct {
	sh   *shell.Shell
	bars *mpb.Progress // nil before the first page
	bar  *mpb.Bar
}

func (p *fsckProgress) show(files int64) {
	if !p.sh.Env.ErrIsTerminal {
		return
	}
	if p.bars == nil {
		p.bars = mpb.New(mpb.WithOutput(p.sh.Env.Err), mpb.WithWidth(80))
		p.bar = p.bars.AddSpinner(0, mpb.BarRemoveOnComplete(),
			mpb.PrependDecorators(decor.Name("fsck "), decor.CurrentNoUnit("%d files checked")),
			mpb.AppendDecorators(decor.Elapsed(decor.ET_STYLE_GO)))
	}
	p.bar.SetCurrent(files)
}

func (p *fsckProgress) end() {
	if p.bars != nil {
		p.bar.SetTotal(-1, true)
		p.bars.Wait()
	}
}
