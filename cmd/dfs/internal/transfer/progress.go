package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"dfs/cmd/dfs/internal/exclude"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// Progress tracks a copy, and holds its progress bar if standard error is a terminal. It is safe
// for concurrent use.
type Progress struct {
	bars      *mpb.Progress
	bar       *mpb.Bar // nil without a terminal
	Files     atomic.Int64
	Uncertain atomic.Int64 // files that may or may not have been stored
	steps     atomic.Int64 // grows with every file and every write
	total     atomic.Int64 // the bytes to copy; it is valid once surveyed is set
	surveyed  atomic.Bool
}

// showProgress shows a progress bar on a terminal until the caller calls stop. Messages appear
// above the bar. A goroutine sums the sources' sizes during the copy. The bar fills only once that
// total is known, so that it never moves backwards.
func (j *Job) showProgress(ctx context.Context, sources []Source) (stop func()) {
	return j.Progress.Show(ctx, j.sh, func(ctx context.Context) (total int64) {
		for _, src := range sources {
			total += SizeOf(ctx, src, nil, &exclude.List{})
		}
		return total
	})
}

// ShowProgress shows the same bar for work that another package does. size computes the total in
// the background. The caller passes the totals so far to update, one call at a time.
func ShowProgress(ctx context.Context, sh *shell.Shell, size func(context.Context) int64) (update func(files, bytes int64), stop func()) {
	p, shown := &Progress{}, int64(0)
	update = func(files, bytes int64) {
		p.Files.Store(files)
		p.moved(bytes - shown)
		shown = bytes
	}
	return update, p.Show(ctx, sh, size)
}

// Show is showProgress for sources whose total size the caller computes.
func (p *Progress) Show(ctx context.Context, sh *shell.Shell, size func(context.Context) int64) (stop func()) {
	if !sh.Env.ErrIsTerminal {
		return func() {}
	}
	p.bars = mpb.New(mpb.WithOutput(sh.Env.Err), mpb.WithWidth(80))
	p.bar = p.bars.AddBar(0,
		// Fixed widths, since the bar gets what is left.
		mpb.PrependDecorators(decor.Any(func(s decor.Statistics) string { return p.text(sh.As, s.Current, s.Total) }, decor.WC{W: 38, C: decor.DindentRight})),
		mpb.AppendDecorators(decor.AverageSpeed(decor.SizeB1024(0), "% .1f", decor.WC{W: 12}), decor.AverageETA(decor.ET_STYLE_GO, decor.WC{W: 7})),
	)
	sh.SetMessages(p.bars)
	ctx, cancel := context.WithCancel(ctx)
	var survey sync.WaitGroup
	survey.Go(func() {
		if total := size(ctx); ctx.Err() == nil {
			p.total.Add(total)
			p.surveyed.Store(true)
			p.showTotal()
		}
	})
	return func() {
		cancel()
		survey.Wait()
		p.bar.Abort(true) // completing the bar would fill it, however little was copied
		p.bars.Wait()
		sh.SetMessages(sh.Env.Err)
	}
}

// text describes the progress of a copy. total is 0 until it is known.
func (p *Progress) text(verb string, current, total int64) string {
	done := verb
	if n := p.Files.Load(); n > 0 {
		done += " " + wording.Count(n, "file")
	}
	done += fmt.Sprintf(" % .1f ", decor.SizeB1024(current))
	if total <= 0 {
		return done
	}
	return done + fmt.Sprintf("/ % .1f ", decor.SizeB1024(max(total, current)))
}

// Stored describes what an interrupted copy has stored.
func (p *Progress) Stored() string {
	files, perhaps := p.Files.Load(), p.Uncertain.Load()
	switch {
	case files+perhaps == 0:
		return "nothing was stored"
	case perhaps == 0:
		return "stored: " + wording.Count(files, "file")
	case files == 0:
		return "possibly stored: " + wording.Count(perhaps, "file")
	}
	return fmt.Sprintf("stored: %s, and possibly %d more", wording.Count(files, "file"), perhaps)
}

// stallTimeout is how long a copy may make no progress before the user gets an explanation.
const stallTimeout = 3 * time.Second

// reportStalls prints why an upload is stalled, until ctx ends.
func (j *Job) reportStalls(ctx context.Context) {
	specified := ""
	for pause := stallTimeout; ; {
		before := j.Progress.steps.Load()
		if async.Sleep(ctx, pause) != nil {
			return
		}
		if j.Progress.steps.Load() != before {
			pause = stallTimeout
			continue
		}
		pause = min(2*pause, time.Minute) // back off, since the source may be the slow part
		if why := StallReason(ctx, j.sh); why != "" && why != specified && ctx.Err() == nil {
			specified = why
			j.sh.Notify("%s: waiting: %s", j.sh.As, why)
		}
	}
}

// StallReason returns why the cluster accepts no new data, or "" if no reason is known.
func StallReason(ctx context.Context, sh *shell.Shell) string {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	switch {
	case errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded):
		return "no master answers"
	case err != nil:
		return ""
	case r.Refuses != "":
		return "the master refuses changes: " + r.Refuses
	case r.SafeMode:
		return "the master is in safe mode until the chunkservers have reported"
	}
	return health.RefusesData(r)
}

// SizeOf sums the sizes of the files at and below src that are not excluded. path leads to src from
// the root of the copy. SizeOf ignores errors, which the copy itself reports.
func SizeOf(ctx context.Context, src Source, path []string, excluded *exclude.List) (total int64) {
	switch info := src.Info(); {
	case info.Mode.IsRegular():
		return info.Size
	case !info.Mode.IsDir() || ctx.Err() != nil:
		return 0
	}
	items, _ := ListSource(ctx, src, ExcludedIn(excluded, path), func(error) {})
	for _, item := range items {
		if !excluded.Match(path, item.Base(), item.Info().Mode.IsDir()) {
			total += SizeOf(ctx, item, append(path, item.Base()), excluded)
		}
	}
	return total
}

// remoteSources returns a source for each operand that exists.
func (j *Job) remoteSources(items []shell.Operand) []Source {
	var sources []Source
	for _, o := range items {
		if o.Exists() {
			sources = append(sources, remoteSource{sh: j.sh, o: o})
		}
	}
	return sources
}

// moved counts bytes that were copied.
func (p *Progress) moved(n int64) {
	p.steps.Add(1)
	if p.bar != nil {
		p.bar.IncrInt64(n)
	}
}

// Skipped takes a file of n bytes that needs no copy out of the total.
func (p *Progress) Skipped(n int64) {
	p.steps.Add(1)
	p.total.Add(-n)
	p.showTotal()
}

func (p *Progress) showTotal() {
	if p.surveyed.Load() {
		p.bar.SetTotal(max(0, p.total.Load()), false)
	}
}

// finished counts a file.
func (p *Progress) finished() {
	p.Files.Add(1)
	p.steps.Add(1)
}

// progressWriter counts written bytes as progress.
type progressWriter struct {
	ctx context.Context
	w   io.Writer
	p   *Progress
}

func (w progressWriter) Write(b []byte) (int, error) {
	n, err := w.w.Write(b)
	w.p.moved(int64(n))
	return n, err
}

// Skip leaves a hole, or writes zeros if the writer cannot make holes.
func (w progressWriter) Skip(n int64) error {
	err := skip(w.ctx, w.w, n)
	if err == nil {
		w.p.moved(n)
	}
	return err
}
