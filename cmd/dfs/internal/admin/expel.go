package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/auth"
	"dfs/internal/wording"
)

func runExpel(ctx context.Context, sh *shell.Shell, args []string) error {
	role, name := args[0], args[1]
	if !slices.Contains(auth.TokenRoles(), auth.Role(role)) {
		return cli.Usagef("unknown role %q: expected client, monitor, admin or chunkserver", role)
	}
	if role == "chunkserver" { // a chunkserver's member name is its id
		r, err := sh.FS.Cluster.ClusterReport(ctx)
		if err != nil {
			return err
		}
		switch found := matchServers(r.Servers, name); len(found) {
		case 0:
		case 1:
			name = found[0].Server.String()
		default: // do not risk expelling a dead server in place of its successor
			return severalServers(found)
		}
	}
	members, err := sh.FS.Cluster.Members(ctx)
	if err != nil {
		return err
	}
	var prefix string
	if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Role == role && m.Name == name }); i >= 0 {
		prefix = members[i].NamePrefix
	} else if !sh.Opts.On("f") {
		return fmt.Errorf("there is no %s named %s; 'dfs admin members' lists the members. Use -f to expel the name anyway", role, name)
	}
	if err := sh.FS.Cluster.RevokeMember(ctx, role, name); err != nil {
		return err
	}
	if members, err = sh.FS.Cluster.Members(ctx); err != nil { // list again, now that its tokens admit no more members
		return fmt.Errorf("expelled %s %s, but cannot list the members that joined with its tokens: %w", role, name, err)
	}
	admitted, unknown := admittedBy(role+" "+name, members)
	if sh.JSON {
		list := []map[string]string{}
		for _, m := range admitted {
			list = append(list, map[string]string{"role": m.Role, "name": m.Name})
		}
		sh.PrintJSON(map[string]any{"role": role, "name": name, "expelled": true, "admitted": list, "admitted_by_unknown": unknown})
		return nil
	}
	fmt.Fprintf(sh.Out, "Expelled %s %s\n", role, name)
	if prefix != "" {
		fmt.Fprintf(sh.Out, "Revoked the tokens for %s-*. The machine can join again if it obtains a new one.\n", prefix)
	}
	if len(admitted) > 0 {
		fmt.Fprintln(sh.Out, "Members that joined with its tokens still have access. To expel them too, run:")
		for _, m := range admitted {
			fmt.Fprintf(sh.Out, "  dfs admin expel %s %s  # since %s\n", m.Role, m.Name, m.Since.In(sh.Env.Zone).Format(time.DateTime))
		}
	}
	switch {
	case role == "admin" && unknown > 0:
		fmt.Fprintf(sh.Out, "The master does not know who issued the token of %s; see 'dfs admin members'\n", wording.Count(int64(unknown), "other member"))
	case role == "chunkserver":
		fmt.Fprintln(sh.Out,
			"Its replicas count as lost, and are repaired from other replicas after dead_after. 'dfs admin health' reports chunks that have no other replica.")
		fmt.Fprintln(sh.Out, "Chunkserver tokens are not tied to a machine, so any machine that has a valid one can still join. 'dfs admin tokens' lists them.")
	}
	return nil
}

// admittedBy returns the members that joined with one of maker's tokens, administrators first. It
// also counts the members for which the token's maker is unknown.
func admittedBy(maker string, members []client.Member) (admitted []client.Member, unknown int) {
	for _, m := range members {
		switch {
		case m.Expelled:
		case m.AdmittedBy == maker:
			admitted = append(admitted, m)
		case m.AdmittedBy == "":
			unknown++
		}
	}
	return admitted, unknown // members are sorted by role, and "admin" sorts first
}
