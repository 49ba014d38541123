package snapcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// target is a path of the command line, with the newest version that --at allows.
type target struct {
	shell.Operand
	newest client.FileVersion
}

func runUndelete(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	var at time.Time
	if text, ok := sh.Opts["at"]; ok {
		if at, err = parseMoment(text, sh.Env.Now().In(sh.Env.Zone)); err != nil {
			return err
		}
	}
	if sh.Opts.On("list") && sh.Opts.On("f") {
		return cli.Usagef("Option --list restores nothing, so it takes no -f")
	}
	var targets []target
	for _, arg := range args {
		var t target
		if t.Operand, err = operandOf(ctx, sh, arg); err == nil {
			t.newest, err = newestVersion(ctx, sh, t.Operand, at)
		}
		if sh.Fail(err); ctx.Err() != nil {
			return nil
		}
		if err == nil {
			targets = append(targets, t)
		}
	}
	if sh.Opts.On("list") {
		listVersions(ctx, sh, targets)
		return nil
	}
	if sh.Failed { // the bad path may be a part of the time, and the others would get the wrong version
		return nil
	}
	for _, t := range targets {
		if undelete(ctx, sh, t); ctx.Err() != nil {
			break
		}
	}
	return nil
}

// undelete restores the newest version of a path, and names the earlier ones that the user may
// want.
func undelete(ctx context.Context, sh *shell.Shell, t target) {
	var found advice
	completed := false
	err := putBack(ctx, sh, restoration{src: t.newest.Path, completed: func(totals client.RestoreTotals, line shell.Object) {
		found, completed = advise(ctx, sh, t, totals.Files > 0), true
		found.addTo(sh, line)
	}}, t.Path)
	sh.Fail(err)
	if !completed && !t.newest.Info.IsDir() { // the file may exist, and -f would change nothing
		found = advise(ctx, sh, t, false)
	}
	if ctx.Err() == nil {
		found.print(sh, t)
	}
}

// operandOf converts an argument, which may be a local path on a mount. Unlike other commands,
// undelete takes it for one whenever the cluster has never had the other meaning, so that it
// accepts what rm has got.
func operandOf(ctx context.Context, sh *shell.Shell, arg string) (shell.Operand, error) {
	o, err := shell.Literal(sh.Env, arg)
	if _, _, isURI := cli.SplitURI(arg); err != nil || isURI {
		return o, err
	}
	mounted, ok := sh.OnMount(ctx, o.Shown)
	switch {
	case ok && mounted.Masters != "":
		sh.Notify("%s: looking for %s in the cluster at %s. If you mean the path on the mount, run:\n  %s",
			sh.As, o.Path, strings.Join(sh.At.Masters, ","), commandFor(sh, mounted))
	case !ok, mounted.Path == o.Path:
	case mounted.Certain && isUnknown(ctx, sh, o.Path):
		o.Path = mounted.Path
		return o, nil
	case strings.HasPrefix(arg, "/") && !(mounted.Certain && isUnknown(ctx, sh, mounted.Path)):
		return o, sh.TwoMeanings(o, mounted.Path)
	}
	if strings.HasPrefix(arg, "/") {
		return o, nil
	}
	return sh.Literal(ctx, arg)
}

// isUnknown reports whether a path is certainly not in the live tree, the trash or any snapshot.
func isUnknown(ctx context.Context, sh *shell.Shell, path string) bool {
	switch _, err := sh.FS.Lstat(ctx, path); {
	case errors.Is(err, client.ErrOutside):
		return true
	case !errors.Is(err, fs.ErrNotExist):
		return false
	}
	for range sh.FS.Versions(ctx, path, time.Time{}) {
		return false
	}
	hiding, err := sh.FS.Admin().ShadowingEntries(ctx, path)
	return err == nil && len(hiding) == 0 && findInTrash(ctx, sh, path) == ""
}

// commandFor returns the present command, but for a path on a mount of another cluster.
func commandFor(sh *shell.Shell, mounted shell.MountedPath) string {
	var options []string
	if sh.Opts.On("f") {
		options = append(options, "-f")
	}
	if sh.Opts.On("list") {
		options = append(options, "--list")
	}
	if at, ok := sh.Opts["at"]; ok {
		options = append(options, "--at", wording.Quote(at))
	}
	return commandLine("undelete", mounted.Masters, options, mounted.Path)
}

// namedMasters returns the masters if the command line has selected them, because the next command
// must then do so too. Otherwise it returns "".
func namedMasters(sh *shell.Shell) string {
	usual, err := cli.FindCluster(sh.Env, nil, nil)
	ofThisMachine := errors.Is(err, cli.ErrNoCluster) && sh.At.LoginDir != "" // the shell has found the local master
	if ofThisMachine || slices.Equal(usual.Masters, sh.At.Masters) {
		return ""
	}
	return strings.Join(sh.At.Masters, ",")
}

// commandLine returns a command that the user can paste. masters may be empty.
func commandLine(verb, masters string, options []string, path string) string {
	words := []string{"dfs", verb}
	if masters != "" {
		words = append(words, "--masters", wording.Quote(masters))
	}
	words = append(words, options...)
	return strings.Join(append(words, wording.QuoteOperand(path)), " ")
}

// findInTrash returns the place of a removed path in the user's trash, or "".
func findInTrash(ctx context.Context, sh *shell.Shell, path string) string {
	can, refusal := sh.Trash()
	if refusal != nil {
		return ""
	}
	trashed, _ := can.Find(ctx, path) // it is only a hint
	return trashed
}

// newestVersion returns o in the newest snapshot that has it.
func newestVersion(ctx context.Context, sh *shell.Shell, o shell.Operand, at time.Time) (client.FileVersion, error) {
	info, err := sh.FS.Lstat(ctx, o.Path)
	if err == nil && client.InSnapshot(info.Inode) {
		return client.FileVersion{}, cli.Failuref(o.Shown, "is in a snapshot; to restore this version, use 'dfs snapshot restore'")
	}
	missing := errors.Is(err, fs.ErrNotExist)
	hiding, err := sh.FS.Admin().ShadowingEntries(ctx, o.Path)
	if err != nil {
		return client.FileVersion{}, cli.Explain(o.Shown, err)
	}
	for _, entry := range hiding { // a hidden snapshot may also have a newer version than the others
		warnOfShadow(sh, entry)
	}
	trashed := ""
	if missing {
		trashed = findInTrash(ctx, sh, o.Path)
	}
	for v, err := range sh.FS.Versions(ctx, o.Path, at) {
		if err != nil {
			return v, cli.Explain(o.Shown, err)
		}
		if v.Denied > 0 {
			sh.Notify("%s: passing over %s of %s that you may not read. In history, only a file's owner and root may.",
				sh.As, wording.Count(v.Denied, "newer snapshot"), o.Shown)
		}
		if trashed != "" {
			sh.Notify("%s: %s is also in the trash, which may have a newer version: %s", sh.As, o.Shown, wording.QuoteOperand(trashed))
		}
		return v, nil
	}
	why := "No snapshot has this path"
	switch {
	case len(hiding) > 0:
		why = "The hidden snapshots were not searched, and no other has this path"
	case trashed != "":
		command := fmt.Sprintf("dfs mv %s %s", wording.QuoteOperand(trashed), wording.QuoteOperand(o.Path))
		if _, err := sh.FS.Stat(ctx, shell.ParentOf(o.Path)); errors.Is(err, fs.ErrNotExist) {
			command = fmt.Sprintf("dfs mkdir -p %s && %s", wording.QuoteOperand(shell.ParentOf(o.Path)), command)
		}
		why += ", but the trash does; to restore it, run: " + command
	case shell.HasMeta(o.Shown):
		why += "; undelete does not expand patterns, but 'dfs snapshot restore' does"
	case !at.IsZero():
		why = fmt.Sprintf("No snapshot that was taken up to %s has this path", sh.LocalTime(at))
	}
	if h := sh.History(ctx); h != nil && h.GaveWay != "" {
		sh.Notify("%s: history has given way, because %s.", sh.As, sh.Text(h.GaveWay))
	} else if h != nil {
		sh.Notify("%s: history has only what existed when one of its snapshots was taken; 'dfs snapshot history' shows how often that is.", sh.As)
	}
	return client.FileVersion{}, cli.Failuref(o.Shown, "%s", why)
}
