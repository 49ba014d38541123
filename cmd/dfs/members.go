package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
)

func runMembers(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	members, err := sh.fs.admin.Members(ctx)
	if err != nil {
		return err
	}
	r, err := sh.fs.admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	t := table{}
	for _, m := range members {
		var server *client.ServerReport
		if i := slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return m.Role == "chunkserver" && m.Name == s.Server.String() }); i >= 0 {
			server = &r.Servers[i]
		}
		if sh.json {
			line := map[string]any{"role": m.Role, "name": m.Name, "since": m.Since.Format(time.RFC3339), "expelled": m.Expelled, "admitted_by": m.AdmittedBy}
			if m.Role == "client" {
				line["users"], line["path"], line["gateway"] = m.Users.String(), m.Users.Path, m.Users.Gateway
			}
			if server != nil {
				line["address"], line["last_contact"] = server.Addr, sh.lastContact(server).Format(time.RFC3339)
			}
			sh.printJSON(line)
			continue
		}
		state := "since " + m.Since.In(sh.env.zone).Format(time.DateTime)
		switch {
		case m.Expelled:
			state = "expelled"
		case m.Role == "master" && m.Since.UnixNano() <= 0:
			t.add(m.Role, m.Name, "founded or restored the cluster")
			continue
		case m.Role == "client":
			state += ", for " + m.Users.String()
		}
		switch {
		case server != nil:
			state += fmt.Sprintf(", at %s, last contact %s", printable(server.Addr), sh.lastContact(server).In(sh.env.zone).Format(time.DateTime))
		case m.Role != "chunkserver" && !m.Expelled:
			state += ", let in by " + orUnknown(m.AdmittedBy)
		}
		t.add(m.Role, m.Name, state)
	}
	t.print(sh.out)
	return nil
}

// lastContact returns the time of a chunkserver's last heartbeat.
func (sh *shell) lastContact(s *client.ServerReport) time.Time {
	return sh.env.now().Add(-s.LastHeartbeat)
}
