package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/reconcile"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// site is one of a mirror's two directories.
type site struct {
	reconcile.Dir
	record    client.Mirror // zero if the directory has none
	snapshots []client.Snapshot
}

// connect connects to the command's own cluster, which an operand may name.
func connect(ctx context.Context, sh *shell.Shell, operands ...string) error {
	return sh.Connect(ctx, shell.Link{SameCluster: true}, operands...)
}

// operandSite connects, and returns the directory that an operand names.
func operandSite(ctx context.Context, sh *shell.Shell, arg string) (*site, error) {
	if err := connect(ctx, sh, arg); err != nil {
		return nil, err
	}
	o, err := deletecheck.LiveDir(ctx, sh, arg)
	if err != nil {
		return nil, err
	}
	return openSite(ctx, sh.FS.Client, o.Path, o.Shown)
}

// operandMirror is operandSite for a directory that must have a record.
func operandMirror(ctx context.Context, sh *shell.Shell, arg string) (*site, error) {
	s, err := operandSite(ctx, sh, arg)
	if err == nil && s.record.State == "" {
		return nil, cli.Failuref(s.Shown, "is not a mirror in the cluster %s; 'dfs mirror status' lists those", sh.FS.URI())
	}
	return s, err
}

func openSite(ctx context.Context, c *client.Client, path, shown string) (*site, error) {
	c = c.As(client.Caller{})
	if c.CountsAs(client.Caller{}).UID != 0 {
		return nil, cli.Failuref(shown, "your login for this cluster cannot act as root; 'dfs mirror add --help' says which logins a mirror needs")
	}
	info, err := c.Stat(ctx, path)
	if err != nil {
		return nil, cli.WithPath(shown, err)
	}
	if err := deletecheck.CheckLiveDir(shell.Operand{Shown: shown, Info: &shell.FileInfo{Attr: info.Attr}}); err != nil {
		return nil, err
	}
	s := &site{Dir: reconcile.Dir{Client: c, Path: path, Shown: shown, Attr: &info.Attr}}
	if s.record, err = c.Admin().Mirror(s.Pin(ctx), path); err != nil && !errors.Is(err, client.ErrNotExist) {
		return nil, cli.Explain(shown, err)
	}
	return s, s.listSnapshots(ctx)
}

// dialSource connects to the directory at a full address. The caller must close the result.
func dialSource(ctx context.Context, sh *shell.Shell, address string, limit *cli.Limiter) (*site, error) {
	at, err := sh.Properties.FindCluster(sh.Env, sh.Opts, []string{address})
	if err != nil {
		return nil, err
	}
	at.SameCluster, at.NoHedging, at.Limit, at.Source = true, true, limit, "the mirror's source"
	_, path, _ := cli.SplitURI(address)
	path = shell.CleanPath(path)
	c, err := sh.Env.Dial(ctx, at)
	if errors.Is(err, client.ErrNoAccess) {
		return nil, cli.Failuref(address, "%s; %s", cli.Describe(err), tokenAdvice(path))
	} else if err != nil {
		return nil, sh.Env.Unreachable(at, err)
	}
	s, err := openSite(ctx, c, path, address)
	if err != nil {
		_ = c.Close() // it has written nothing
	}
	return s, err
}

func (s *site) close() { _ = s.Client.Close() } // the session would expire anyway

func (s *site) listSnapshots(ctx context.Context) (err error) {
	s.snapshots, _, err = s.Client.Snapshots(s.Pin(ctx), s.Path)
	return cli.Explain(s.Shown, err)
}

// snapshot returns the listed snapshot with an id.
func (s *site) snapshot(id client.Index) (_ client.Snapshot, ok bool) {
	i := slices.IndexFunc(s.snapshots, func(one client.Snapshot) bool { return one.ID == id })
	if i < 0 {
		return client.Snapshot{}, false
	}
	return s.snapshots[i], true
}

// trusted is snapshot for one that no restore of the metadata has followed. A restored snapshot may
// lack chunks that were deleted after the backup, and no diff shows that.
func (s *site) trusted(id client.Index) (client.Snapshot, bool) {
	found, ok := s.snapshot(id)
	return found, ok && !s.Client.Admin().MetadataRestoredSince(found)
}

// base returns the last finished round. It has no outdated entries if it is complete.
func (s *site) base() client.PartialRound {
	if s.record.Partial != nil {
		return *s.record.Partial
	}
	return client.PartialRound{Pair: s.record.Pair, Synced: s.record.Synced}
}

// adoptedFiles returns the snapshot of the last adoption, unless a complete round has followed it.
func (s *site) adoptedFiles() (_ client.Snapshot, ok bool) {
	for _, one := range slices.Backward(s.snapshots) {
		if one.ID > s.record.Pair.Own && !one.Inherited && strings.HasPrefix(one.Name, "before-adopt-") {
			return one, true
		}
	}
	return client.Snapshot{}, false
}

// pairWith returns two snapshots of the copy s and its source, or nil unless both can be trusted.
func (s *site) pairWith(source *site, round client.PartialRound) *reconcile.Pair {
	ids := round.Pair
	own, ownOK := s.trusted(ids.Own)
	theirs, theirsOK := source.trusted(ids.Source)
	if !ownOK || !theirsOK {
		return nil
	}
	return &reconcile.Pair{Copy: own, Source: theirs, Outdated: round.Outdated}
}

// follows reports whether the record of s names other as its source.
func (s *site) follows(other *site) bool {
	return s.record.Source.Cluster == other.Client.ClusterID() && s.record.Source.Dir == other.Attr.Inode
}

// advance stores the result of a call that has changed the record.
func (s *site) advance(m client.Mirror, err error) error {
	if err == nil {
		s.record = m
	}
	return cli.Explain(s.Shown, err)
}

func (s *site) isEmpty(ctx context.Context) (bool, error) {
	page, err := s.Client.Inodes().ReadDir(ctx, client.Caller{}, s.Attr.Inode, nil, 1)
	return len(page.Entries) == 0, cli.WithPath(s.Shown, err)
}

// targetPrefix begins the names of the snapshots that the copy s takes at its source.
func (s *site) targetPrefix() string {
	return fmt.Sprintf("mirror-%.8s-%d-", s.Client.ClusterID().String(), s.Attr.Inode)
}

// targetsAt returns the listed snapshots that the copy s has taken at source, except for one.
func (s *site) targetsAt(source *site, except client.Index) []client.Snapshot {
	return slices.DeleteFunc(slices.Clone(source.snapshots), func(one client.Snapshot) bool {
		// After a failback, one of them belongs to the pair of the opposite mirror.
		inUse := source.record.State == client.MirrorCopy && (one.ID == source.record.Pair.Own || one.ID == source.base().Pair.Own)
		return !strings.HasPrefix(one.Name, s.targetPrefix()) || one.Inherited || one.ID == except || inUse
	})
}

// release deletes snapshots of the source s. It names those that stay.
func (s *site) release(ctx context.Context, sh *shell.Shell, snapshots []client.Snapshot) {
	for _, one := range snapshots {
		if err := s.Client.DeleteSnapshot(s.Pin(ctx), s.Path, one.Name); err != nil && !dfserr.IsGone(err) {
			sh.Notify("The source no longer needs its snapshot %s, but this command cannot delete it: %s", one.Name, cli.Explain(s.Shown, err).Error())
		}
	}
}
