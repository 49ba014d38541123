package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runTokens(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	tokens, err := sh.FS.Admin().JoinTokens(ctx)
	if err != nil {
		return err
	}
	t := cli.Table{}
	for _, k := range tokens {
		if sh.JSON {
			sh.PrintJSON(tokenJSON(k))
			continue
		}
		text := fmt.Sprintf("until %s, admits %d, created by %s", k.Ends.In(sh.Env.Zone).Format(time.DateTime), k.Left, orUnknown(k.MadeBy))
		if k.Role == "client" && k.Users != client.AllButRoot() {
			text += "; " + k.Users.String() + extraRight(k.Provisioner, k.Mirror)
		}
		name := k.Name
		if k.NamePrefix != "" {
			name = k.NamePrefix + "-*"
		}
		t.Add(k.ID, strings.TrimSpace(k.Role+" "+name), text)
	}
	t.Print(sh.Out)
	return nil
}

func tokenJSON(t client.Token) map[string]any {
	line := map[string]any{
		"id": t.ID, "role": t.Role, "name": t.Name, "until": t.Ends.Format(time.RFC3339), "uses_left": t.Left,
		"made_by": t.MadeBy, "members": append([]string{}, t.Members...),
	}
	if t.Role == "client" {
		line["users"], line["path"], line["gateway"] = t.Users.String(), t.Users.Path, t.Users.Gateway
		line["provisioner"], line["name_prefix"], line["mirror"] = t.Provisioner, t.NamePrefix, t.Mirror
	}
	return line
}

// extraRight returns the words that follow the description of a client's users.
func extraRight(provisioner, mirror bool) string {
	switch {
	case mirror:
		return ", for a mirror"
	case provisioner:
		return ", as a provisioner"
	}
	return ""
}

// orUnknown returns the maker of a token, or a placeholder: earlier masters did not record it.
func orUnknown(maker string) string { return cmp.Or(maker, "(unknown)") }
