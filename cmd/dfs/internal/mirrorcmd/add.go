package mirrorcmd

import (
	"context"
	"errors"
	"path"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/wording"
)

func runAdd(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	o := client.AddMirrorOptions{Adopt: sh.Opts.On("adopt")}
	if text, ok := sh.Opts["max-lag"]; ok {
		if o.MaxLag, err = conf.ParseDuration(text); err != nil || o.MaxLag <= 0 {
			return cli.Usagef("Option --max-lag needs an age such as 30m or 2d, not %q", text)
		}
	}
	if masters, _, _ := cli.SplitURI(args[0]); masters == "" {
		return cli.Usagef("The source comes first, and needs its cluster's address, as in dfs://primary/projects")
	}
	if err := connect(ctx, sh, args[1]); err != nil {
		return err
	}
	source, err := dialSource(ctx, sh, args[0], nil)
	if err != nil {
		return err
	}
	defer source.close()
	if source.Client.ClusterID() == sh.FS.ClusterID() {
		return cli.Failuref(args[1], "is in the source's cluster, or in a clone of that; name the copy's cluster, as in dfs://standby/projects")
	}
	if err := checkNoCopy(source); err != nil {
		return err
	}
	dir, err := deletecheck.Destination(ctx, sh, args[1])
	if err == nil && !dir.Exists() {
		_, err = sh.FS.As(client.Caller{}).NewDir(ctx, dir.Path, 0o700)
	}
	if err != nil {
		return cli.WithPath(args[1], err)
	}
	o.Source = client.MirrorSource{Address: args[0], Cluster: source.Client.ClusterID(), Dir: source.Attr.Inode}
	if err = addMirror(ctx, sh, dir, source, o); err != nil && !dir.Exists() {
		_ = sh.FS.As(client.Caller{}).Rmdir(ctx, dir.Path) // the masters refuse that if it has become a copy after all
	}
	return err
}

// addMirror makes an existing directory a copy.
func addMirror(ctx context.Context, sh *shell.Shell, dir shell.Operand, source *site, o client.AddMirrorOptions) error {
	own, err := openSite(ctx, sh.FS.Client, dir.Path, dir.Shown)
	if err != nil {
		return err
	}
	if err := checkExposure(ctx, sh, own, source); err != nil {
		return err
	}
	if o.MaxLag == 0 {
		o.MaxLag = own.record.MaxLag
	}
	if o.Adopt {
		o.Pair, o.Partial = lastRounds(own, source)
		if err := checkAdoption(ctx, sh, own, source); err != nil {
			return err
		}
	}
	m, err := own.Client.Admin().AddMirror(own.Pin(ctx), own.Path, o)
	switch err := own.advance(m, err); {
	case errors.Is(err, client.ErrNotEmpty):
		return cli.Failuref(own.Shown, "has files, which the mirror would replace; check the order of the operands, or add --adopt to keep them in a snapshot")
	case errors.Is(err, client.ErrExist):
		return cli.Failuref(own.Shown, "already belongs to a mirror; add --adopt to keep its files in a snapshot, and follow this source")
	case err != nil:
		return err
	}
	return own.report(ctx, sh, "%s is now a read-only copy of %s. Next, run: dfs mirror run %s", own.Shown, source.Shown, wording.QuoteOperand(own.Shown))
}

// checkNoCopy refuses a source whose snapshots could show the middle of a round.
func checkNoCopy(source *site) error {
	if source.record.State == client.MirrorCopy {
		return cli.Failuref(source.Shown, "is itself a copy of %s; mirror that, or first run 'dfs mirror promote' there", source.record.Source.Address)
	}
	return nil
}

// lastRounds returns the newest usable round that either site has recorded with the other, if any.
// If that is the copy's own partial round, it also returns the complete one before it.
func lastRounds(own, source *site) (complete client.MirrorPair, partial *client.PartialRound) {
	var newest client.PartialRound
	if own.follows(source) && own.pairWith(source, own.base()) != nil {
		newest, complete = own.base(), own.record.Pair
	}
	back := source.base()
	back.Pair = client.MirrorPair{Own: back.Pair.Source, Source: back.Pair.Own}
	if source.follows(own) && own.pairWith(source, back) != nil && back.Pair.Own > newest.Pair.Own {
		newest, complete = back, client.MirrorPair{}
	}
	if len(newest.Outdated) == 0 {
		return newest.Pair, nil
	}
	return complete, &newest
}

// checkAdoption refuses to replace files by nothing or to delete left-out ones, and names the
// settings that may be lost.
func checkAdoption(ctx context.Context, sh *shell.Shell, own, source *site) error {
	if empty, err := own.isEmpty(ctx); empty || err != nil {
		return err
	}
	if empty, err := source.isEmpty(ctx); err != nil {
		return err
	} else if empty {
		return cli.Failuref(source.Shown, "is empty, so the mirror would delete everything in %s; check the order of the operands", own.Shown)
	}
	if err := checkLeftOut(ctx, sh, own, source); err != nil {
		return err
	}
	warn := func(dir, fate string) {
		rest, below := strings.CutPrefix(dir, strings.TrimSuffix(own.Path, "/")+"/")
		if !below {
			return
		}
		if info, err := source.Client.Lstat(ctx, path.Join(source.Path, rest)); err != nil || !info.IsDir() {
			sh.Notify("The source lacks %s. Unless it has renamed that since the last round, %s.", dir, fate)
		}
	}
	admin := own.Client.Admin()
	quotas, quotaErr := admin.Quotas(ctx)
	for _, q := range quotas {
		warn(q.Path, "the next round deletes it with its quota")
	}
	policies, policyErr := admin.Policies(ctx)
	for _, p := range policies {
		warn(p.Dir, "the next round deletes it with its storage policy")
	}
	dirs, err := admin.SnapshotDirs(ctx)
	for _, d := range dirs {
		warn(d.Path, "the next round deletes it with its schedules, and says where it keeps its snapshots")
	}
	return cli.Explain(own.Shown, errors.Join(quotaErr, policyErr, err))
}
