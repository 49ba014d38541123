package local

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/gateway"
	"dfs/internal/auth"
	"dfs/internal/hosts"
	"dfs/internal/join"
)

// This file runs the gateway of a local cluster. In an encrypted cluster the gateway may act for
// every user, as may the user who started the cluster.

// gatewayURL returns the URL for one of a gateway's addresses.
func (c *Cluster) gatewayURL(address string) string {
	if c.Encrypted {
		return "https://" + address
	}
	return "http://" + address
}

// describeGateway adds the gateway's URL, certificate and S3 key to the --json fields, and returns
// the same information as text.
func (c *Cluster) describeGateway(fields map[string]any) (text string) {
	for _, n := range c.nodesOf(roleGateway) {
		if !n.Alive() {
			continue
		}
		fields["gateway"] = c.gatewayURL(n.Address)
		text = fmt.Sprintf("\nWeb page and WebHDFS: %s\n", c.gatewayURL(n.Address))
		if c.Encrypted {
			certificate := gateway.OwnCertificate(n.DataDir)
			fields["gateway_certificate"] = certificate
			text += fmt.Sprintf("Use 'dfs web' to sign a browser in, or 'dfs key new' to create a key for a program. Programs must trust the certificate %s\n", certificate)
		}
		if a := keptS3Key(c.Dir); a != nil && n.S3Address != "" {
			if a.Endpoint = c.gatewayURL(n.S3Address); c.Encrypted {
				a.CABundle = gateway.OwnCertificate(n.DataDir)
			}
			fields["s3"] = a
			text += "\nFor S3 clients:\n" + a.Exports("  ")
		}
	}
	return text
}

// pickS3Address gives a gateway node its previous S3 address, or the next free one.
func (c *Cluster) pickS3Address(ctx context.Context, n *Node) (err error) {
	port := config.S3Port
	if c.Encrypted {
		port = config.S3HTTPSPort
	}
	reserved := c.reservedAddrs(n)
	reserved[n.Address] = true
	n.S3Address, err = daemon.NextFreePort(ctx, cmp.Or(n.S3Address, "127.0.0.1:"+port), reserved)
	return err
}

// admitGateway gives a gateway node its login, unless it has one.
func (c *Cluster) admitGateway(ctx context.Context, n *Node) error {
	if err := os.MkdirAll(n.DataDir, 0o700); err != nil {
		return err
	}
	kept, err := join.Kept(n.DataDir, c.Masters)
	if !c.Encrypted || err != nil || slices.ContainsFunc(kept, func(m *join.Membership) bool { return m.Deployment == c.Deployment }) {
		return err
	}
	fsys, err := c.env.Dial(ctx, cli.Target{Masters: c.Masters, Source: c.path(ClusterFileName)})
	if err != nil {
		return err
	}
	defer fsys.Close() //nolint:errcheck // only made a token
	o := client.TokenOptions{Role: string(auth.Client), Name: n.Name, Life: time.Hour, Joins: 1, Users: &client.Users{Gateway: true}}
	text, err := fsys.Admin().CreateJoinToken(ctx, o)
	if err != nil {
		return err
	}
	token, err := auth.ParseToken(text)
	if err != nil {
		return err
	}
	member, err := join.Join(ctx, nil, c.Masters, token, "")
	if err != nil {
		return err
	}
	return member.Save(join.FileIn(n.DataDir, member))
}

// waitListening waits until every gateway accepts connections, and fails if one exits.
func (c *Cluster) waitListening(ctx context.Context) error {
	return c.waitFor(ctx, roleGateway, "not listening", func(n *Node) bool {
		var d net.Dialer
		conn, err := hosts.Try(ctx, d.DialContext, "tcp", n.Address)
		return err == nil && conn.Close() == nil
	})
}
