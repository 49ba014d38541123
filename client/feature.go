package client

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// feature is something that the masters support only from an apply level on.
type feature struct {
	level  uint32
	tooOld string // begins the message for masters that do not
}

var (
	snapshotFeature = feature{dfs.LevelSnapshots, "some masters do not support snapshots"}
	expiryFeature   = feature{dfs.LevelExpiry, "expiry requires a newer version of dfs on every master"}
	policyFeature   = feature{dfs.LevelPolicies, "storage policies require a newer version of dfs on every master"}
	mirrorFeature   = feature{dfs.LevelMirrors, "some masters do not support mirrors"}
	historyFeature  = feature{dfs.LevelHistory, "some masters do not support history"}
	partialFeature  = feature{dfs.LevelPartialRounds, "some masters do not support partial rounds"}
)

// explainUnsupported replaces the error of a leader that does not know a feature's call.
func (c *Client) explainUnsupported(ctx context.Context, f feature, err error) error {
	if errors.Is(err, dfserr.ErrUnsupported) {
		if ok, failed := c.hasLevel(ctx, f.level); failed == nil && !ok {
			return dfserr.Errorf(dfserr.ErrUnsupported, "%s: upgrade them, and then run 'dfs admin masters lead'", f.tooOld)
		}
	}
	return err
}

// callAbout makes one of a feature's calls about a path, and wraps its error.
func (c *Client) callAbout(ctx context.Context, f feature, op, path string, call func(*dfsv1.Ref) error) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = call(r)
	}
	return explainedErr(op, path, c.explainUnsupported(ctx, f, err))
}
