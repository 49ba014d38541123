package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runMembers(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	members, err := sh.FS.Cluster.Members(ctx)
	if err != nil {
		return err
	}
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	t := cli.Table{}
	for _, m := range members {
		var server *client.ServerReport
		if i := slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return m.Role == "chunkserver" && m.Name == s.Server.String() }); i >= 0 {
			server = &r.Servers[i]
		}
		if sh.JSON {
			line := map[string]any{"role": m.Role, "name": m.Name, "since": m.Since.Format(time.RFC3339), "expelled": m.Expelled, "admitted_by": m.AdmittedBy}
			if m.Role == "client" {
				line["users"], line["path"], line["gateway"] = m.Users.String(), m.Users.Path, m.Users.Gateway
				line["provisioner"], line["name_prefix"], line["mirror"] = m.Provisioner, m.NamePrefix, m.Mirror
			}
			if server != nil {
				line["address"], line["last_contact"] = server.Addr, lastContact(sh, server).Format(time.RFC3339)
			}
			sh.PrintJSON(line)
			continue
		}
		state := "since " + m.Since.In(sh.Env.Zone).Format(time.DateTime)
		switch {
		case m.Expelled:
			state = "expelled"
		case m.Role == "master" && m.Since.UnixNano() <= 0:
			t.Add(m.Role, m.Name, "set up without a token")
			continue
		case m.Role == "client":
			state += ", for " + m.Users.String() + extraRight(m.Provisioner, m.Mirror)
		}
		switch {
		case server != nil:
			state += fmt.Sprintf(", at %s, last contact %s", cli.Printable(server.Addr), lastContact(sh, server).In(sh.Env.Zone).Format(time.DateTime))
		case m.Role != "chunkserver" && !m.Expelled:
			state += ", admitted by " + orUnknown(m.AdmittedBy)
		}
		t.Add(m.Role, m.Name, state)
	}
	t.Print(sh.Out)
	return nil
}

// lastContact returns the time of a chunkserver's last heartbeat.
func lastContact(sh *shell.Shell, s *client.ServerReport) time.Time {
	return sh.Env.Now().Add(-s.LastHeartbeat)
}
