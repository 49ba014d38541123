package kube

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
)

// cluster is a dfs cluster, and the directory with a pod's login for it.
type cluster struct {
	masters  []string
	loginDir string
}

// dial connects with the login, and renews it first if that is due. It never asks a mount on this
// machine for a certificate.
func (c cluster) dial(ctx context.Context) (*client.Client, error) {
	return client.Dial(ctx, client.Config{Masters: c.masters, LoginDir: c.loginDir, MachineDir: c.loginDir, OpTimeout: cli.OpTimeout})
}

// accepts returns nil if the masters accept the login.
func (c cluster) accepts(ctx context.Context) error {
	conn, err := c.dial(ctx)
	if err != nil {
		return err
	}
	return conn.Close()
}

// refused reports whether the masters have answered, and rejected a login or a token.
func refused(err error) bool {
	return errors.Is(err, dfserr.ErrNoAccess) || errors.Is(err, dfserr.ErrWrongCluster)
}

// unreachable adds advice to the error of a call that no master has answered.
func (c cluster) unreachable(err error) error {
	return fmt.Errorf("no master answers at %s: %w. Check the chart's value \"masters\", and run 'dfs admin health'",
		strings.Join(c.masters, ","), err)
}
