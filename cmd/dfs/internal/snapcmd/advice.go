package snapcmd

import (
	"context"
	"fmt"
	"maps"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file decides which earlier versions undelete names.

// settlingTime is how long a tree must have lost no file before a snapshot counts as taken after a
// removal, and not in the middle of one.
const settlingTime = time.Hour

// offer is an earlier version that the user may want. One of its counts is zero.
type offer struct {
	version   client.FileVersion
	missing   int64 // files that it has, and the later versions lack
	differing int64 // files with other contents, which only -f restores
	// beside is where to restore the version, if its missing files must not join the later ones. A
	// database would take an old journal for that of its present file.
	beside string
}

// advice is the result of the search for earlier versions.
type advice struct {
	offers []offer // in the order in which to restore them
	err    error   // why the search ended early
}

// advise searches the versions before t.newest. restored says whether that one has brought any file
// back.
func advise(ctx context.Context, sh *shell.Shell, t target, restored bool) advice {
	var a advice
	if t.newest.Info.IsDir() {
		a.offers, a.err = offersForTree(ctx, sh, t, restored)
	} else if !restored || t.newest.Info.Size() == 0 {
		a.offers, a.err = offersForFile(ctx, sh, t)
	}
	return a
}

// offersForFile returns the newest version with other contents that is not empty. It returns none
// unless the live file is as in t.newest, because that is otherwise the version to try first.
func offersForFile(ctx context.Context, sh *shell.Shell, t target) ([]offer, error) {
	c := &comparer{sh: sh}
	live, err := sh.FS.Client.Lstat(ctx, t.Path)
	if err != nil || !c.sameContents(ctx, t.newest, client.FileVersion{Path: t.Path, Info: live}) {
		return nil, nil
	}
	later := t.newest
	for v, err := range t.earlierVersions(ctx, sh) {
		switch {
		case err != nil:
			return nil, err
		case v.Info.IsDir(), v.Info.Size() == 0:
		case c.sameContents(ctx, v, later):
			later = v
		default:
			return []offer{{version: v, differing: 1}}, nil
		}
	}
	return nil, nil
}

// offersForTree follows a removal back to its start, which may be several snapshots earlier. It
// offers more than one version only if files were written meanwhile, so that none has them all.
//
// If something was restored, only a removal just before t.newest counts, because files come and go
// on any day. Otherwise the user is still looking for something. The search then goes back to the
// last loss of a file, and also offers the newest version on the way in which files differ.
func offersForTree(ctx context.Context, sh *shell.Shell, t target, restored bool) (offers []offer, _ error) {
	var (
		c          = &comparer{sh: sh}
		searching  = !restored           // no loss has been found yet, and any will do
		later      = t.newest            // the version after v
		quietUntil = later.Snapshot.Time // no file was lost between later and this time
		missing    int64                 // of the last offer
		modifiedIn = map[string]bool{}   // the directories whose files have changed since v
		mixes      bool                  // a missing file would be beside one of those
	)
	for v, err := range t.earlierVersions(ctx, sh) {
		if err != nil || !v.Info.IsDir() {
			return offers, err
		}
		if !searching && quietUntil.Sub(later.Snapshot.Time) > settlingTime {
			break
		}
		d, err := c.compare(ctx, v, later)
		if err != nil {
			return offers, err
		}
		later = v
		maps.Copy(modifiedIn, d.modifiedIn)
		if searching && d.modified > 0 && len(offers) == 0 {
			offers = append(offers, offer{version: v, differing: d.modified})
		}
		if d.removed == 0 && (searching || d.written() == 0) {
			continue
		}
		if !searching && (!d.endsInRemoval() || quietUntil.Sub(d.removedAt) > settlingTime) {
			break
		}
		if missing > 0 && d.written() == 0 { // v has all that the last offer has
			offers = offers[:len(offers)-1]
		} else {
			missing = 0
		}
		missing += d.removed
		found := offer{version: v, missing: missing}
		for dir := range d.lostIn {
			mixes = mixes || modifiedIn[dir]
		}
		if mixes {
			found.beside = t.Path + "." + v.Snapshot.Name
		}
		offers = append(offers, found)
		if d.written() >= d.removed { // the removal began after v, and ordinary work came before
			break
		}
		searching, quietUntil = false, v.Snapshot.Time
	}
	return offers, nil
}

// command returns the command that restores the version. It names the snapshot, because --at could
// select another one with the same time.
func (o offer) command(sh *shell.Shell) string {
	if o.beside != "" {
		return commandLine("snapshot restore", namedMasters(sh), nil, o.version.Path) + " " + wording.QuoteOperand(o.beside)
	}
	var options []string
	if o.differing > 0 {
		options = append(options, "-f")
	}
	return commandLine("snapshot restore", namedMasters(sh), options, o.version.Path)
}

// addTo adds the advice to a line of --json; a documented format.
func (a advice) addTo(sh *shell.Shell, line shell.Object) {
	earlier := []shell.Object{}
	for _, o := range a.offers {
		fields := versionJSON(o.version)
		fields["missing_files"], fields["differing_files"], fields["command"] = o.missing, o.differing, o.command(sh)
		earlier = append(earlier, fields)
	}
	line["earlier"], line["earlier_incomplete"] = earlier, a.err != nil
}

// print prints the advice on standard error. Each command has an indented line, which is never
// wrapped.
func (a advice) print(sh *shell.Shell, t target) {
	sh.Out.Flush() // the totals come first; Run reports a failed flush
	for _, o := range a.offers {
		text := "has other contents. To replace the file with it"
		switch {
		case o.beside != "":
			text = fmt.Sprintf("has %s that later ones lack, beside files that have changed since. To restore it as a separate tree", wording.Count(o.missing, "file"))
		case o.missing > 0:
			text = fmt.Sprintf("has %s that later ones lack. To restore what is missing", wording.Count(o.missing, "file"))
		case o.version.Info.IsDir():
			text = fmt.Sprintf("has other contents in %s. To replace all files that differ from it", wording.Count(o.differing, "file"))
		}
		sh.Notify("%s: an earlier version of %s, from %s, %s, run:\n  %s",
			sh.As, t.Shown, sh.LocalTime(o.version.Snapshot.Time), text, o.command(sh))
	}
	if a.err != nil {
		sh.Notify("%s: warning: not all earlier versions of %s were compared: %s. To list them, run:\n  %s",
			sh.As, t.Shown, cli.Describe(a.err), commandLine("undelete", namedMasters(sh), []string{"--list"}, t.Path))
	}
}
