package synccmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// clusters are the connections of a run. They are the same unless it copies between two clusters.
type clusters struct {
	sh     *shell.Shell // the command's own, which prints and has the destination
	source *shell.Shell
}

// connect connects sh, and also to the source's cluster if that has another address. A path without
// an address is in the current cluster or, if there is none, in that of the other path.
func (o syncOptions) connect(ctx context.Context, sh *shell.Shell) (in clusters, err error) {
	link := shell.Link{SameCluster: true, BytesPerSecond: o.bytesPerSecond}
	from, srcErr := sh.Properties.FindCluster(sh.Env, sh.Opts, []string{o.src})
	to, dstErr := sh.Properties.FindCluster(sh.Env, sh.Opts, []string{o.dst})
	switch {
	case strings.HasPrefix(o.src, localScheme), strings.HasPrefix(o.dst, localScheme), errors.Is(cmp.Or(srcErr, dstErr), cli.ErrNoCluster):
		return clusters{sh, sh}, sh.Connect(ctx, link, o.src, o.dst)
	case slices.Equal(from.Masters, to.Masters) && srcErr == nil && dstErr == nil:
		return clusters{sh, sh}, sh.Connect(ctx, link, o.dst)
	}
	in = clusters{sh, sh.Second()}
	if err := in.source.Connect(ctx, link, o.src); err != nil {
		return in, err
	}
	return in, sh.Connect(ctx, link, o.dst)
}
