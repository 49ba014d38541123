package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// `dfs key` and `dfs web` create the credentials of programs and browsers for a gateway.

const day = 24 * time.Hour

// KeyVerbs returns the verbs of `dfs key`.
func KeyVerbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "new", Parent: "key",
			Usage: "[--name <text>] [--path <dir>] [--read-only] [--days <n> | --until <day>] [--uids <first-last>]",
			Short: "Create a key with which a program authenticates as you at a gateway",
			Long: `The secret is shown only once. A key never has more access than the machine that created it. It becomes invalid when that machine is expelled, or logs in again with a token that lacks --keep-keys.
If a gateway serves S3, the command also prints the variables for S3 clients. An administrator can create a key for a service's user by setting HADOOP_USER_NAME.

Example:
  dfs key new --name reports --path /data --read-only --days 30`,
			Flags: []shell.Flag{
				{Name: "name", Value: "text", Help: "description of the key's purpose"},
				{Name: "path", Value: "dir", Help: "restrict the key to this directory"},
				{Name: "read-only", Help: "allow only reading"},
				{Name: "days", Value: "n", Help: "lifetime in days, at most 3660 (default: 90)"},
				{Name: "until", Value: "day", Help: "last day on which the key is valid, such as 2027-03-22"},
				{Name: "uids", Value: "first-last", Help: "create a proxy key that can act for any user in this range, as Hue requires (administrators only)"},
			},
			Max: shell.NoLimit, PrintsJSON: true, Run: runKeyNew,
		},
		{
			Name: "list", Aliases: []string{"ls"}, Parent: "key", Usage: "[--tokens] [--all]", Short: "List your keys and browser sign-ins",
			Flags: []shell.Flag{
				{Name: "tokens", Help: "also list the tokens that were created from the keys"},
				{Name: "all", Help: "list the keys of all users (administrators only)"},
			},
			Max: shell.NoLimit, PrintsJSON: true, Run: runKeyList,
		},
		{
			Name: "remove", Aliases: []string{"rm"}, Parent: "key", Usage: "<id> ...", Short: "Revoke keys, tokens or browser sign-ins",
			Long: "Revoking a key also revokes its tokens and child keys. Gateways abort requests that use it within 5 seconds, or 30 if they cannot reach a master. An administrator can revoke the keys of any user.",
			Min:  1, Max: shell.NoLimit, PrintsJSON: true, Run: runKeyRemove,
		},
		{
			Name: "token", Parent: "key", Usage: "[--days <n>] <id>", Short: "Create an expiring token that stands for a key and can be used in a URL",
			Long:  "WebHDFS accepts the token in its 'delegation' parameter. Run this command on the machine that created the key.",
			Flags: []shell.Flag{{Name: "days", Value: "n", Help: "lifetime in days, at most 30 (default: 7)"}},
			Min:   1, Max: 1, PrintsJSON: true, Run: runKeyToken,
		},
	}
}

// WebVerb returns `dfs web`.
func WebVerb() *shell.Verb {
	return &shell.Verb{
		Name: "web", Short: "Print a link that signs your browser in to the cluster's web UI",
		Long: "The link works once and expires after a minute. The sign-in lasts 12 hours, and has the same access as you have on this machine.",
		Max:  shell.NoLimit, PrintsJSON: true, Run: runWeb,
	}
}

// keyLife parses the lifetime of a key or token from --days or --until.
func keyLife(sh *shell.Shell, standard time.Duration) (time.Duration, error) {
	days, inDays := sh.Opts["days"]
	until, byDay := sh.Opts["until"]
	switch {
	case inDays && byDay:
		return 0, cli.Usagef("--days and --until cannot be used together")
	case inDays:
		n, err := strconv.ParseUint(strings.TrimSpace(days), 10, 16)
		if err != nil || n == 0 {
			return 0, cli.Usagef("--days %s: expected a positive number of days", days)
		}
		return time.Duration(n) * day, nil
	case byDay:
		last, err := time.ParseInLocation(time.DateOnly, strings.TrimSpace(until), sh.Env.Zone)
		life := last.AddDate(0, 0, 1).Sub(sh.Env.Now())
		if err != nil || life <= 0 {
			return 0, cli.Usagef("--until %s: expected today's date or a later one, such as %s", until, sh.Env.Now().Add(standard).Format(time.DateOnly))
		}
		return life, nil
	}
	return standard, nil
}

func runKeyNew(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	if err := noOperands(args); err != nil {
		return err
	}
	o := client.KeyOptions{Name: sh.Opts["name"], ReadOnly: sh.Opts.On("read-only")}
	if o.Life, err = keyLife(sh, 90*day); err != nil {
		return err
	}
	if path, given := sh.Opts["path"]; given {
		if o.Path, err = keyPath(ctx, sh, path); err != nil {
			return err
		}
	}
	if ids, given := sh.Opts["uids"]; given {
		var ok bool
		if o.FirstUID, o.LastUID, ok = uidRange(ids); !ok {
			return cli.Usagef("--uids %s: expected a range of user ids that excludes root, such as 1000-59999", wording.Quote(ids))
		}
	}
	k, secret, err := sh.FS.AccessKeys().Create(ctx, o)
	if err != nil {
		return err
	}
	if len(k.Gateways) == 0 {
		sh.Notify("The key cannot be used yet: %v", noGateway("this key"))
	}
	if sh.JSON {
		line := keyJSON(sh, k)
		line["secret"], line["gateways"] = secret, append([]string{}, k.Gateways...)
		line["s3_endpoints"] = append([]string{}, k.S3Endpoints...)
		sh.PrintJSON(line)
		return nil
	}
	t := cli.Table{}
	t.Add("Key", k.ID)
	t.Add("Secret", secret)
	if len(k.Gateways) > 0 {
		t.Add("Gateway", k.Gateways[0])
	}
	t.Print(sh.Out)
	sh.Printf("\nThe secret is shown only once. The key acts as %s, %s, until %s.\n", keyUser(sh, k), keyLimits(k), keyEnd(sh, k))
	if len(k.S3Endpoints) > 0 {
		access := cli.S3Access{Endpoint: k.S3Endpoints[0], KeyID: k.ID, Secret: secret}
		sh.Printf("\nFor S3 clients:\n\n")
		fmt.Fprint(sh.Out, access.Exports("  "))
	}
	return nil
}

// keyPath validates the directory that --path names. Otherwise a mistake would show only when a
// program uses the key.
func keyPath(ctx context.Context, sh *shell.Shell, arg string) (string, error) {
	dir, err := limitPath(ctx, sh, arg)
	if err != nil {
		return "", err
	}
	switch info, err := sh.FS.Lstat(ctx, dir); {
	case err != nil:
		return "", cli.WithPath(arg, err)
	case !info.Mode.IsDir():
		return "", cli.Failuref(arg, "is not a directory (--path does not follow symbolic links)")
	}
	return dir, nil
}

// limitPath returns the path in the cluster to which --path confines a key or a token.
func limitPath(ctx context.Context, sh *shell.Shell, arg string) (string, error) {
	if masters, p, _ := cli.SplitURI(arg); masters != "" || !strings.HasPrefix(p, "/") {
		return "", cli.Usagef("--path %s: expected the absolute path of a directory", wording.Quote(arg))
	}
	o, err := sh.Locate(ctx, arg)
	return o.Path, err
}

func keyUser(sh *shell.Shell, k client.Key) string {
	if k.Proxy() {
		return fmt.Sprintf("any of the users %d-%d", k.FirstUID, k.LastUID)
	}
	if name := sh.Env.Names.User(k.UID); name != fmt.Sprint(k.UID) {
		return fmt.Sprintf("%s (%d)", name, k.UID)
	}
	return fmt.Sprint("user ", k.UID)
}

func keyEnd(sh *shell.Shell, k client.Key) string {
	return k.Ends.In(sh.Env.Zone).Format("2006-01-02 15:04")
}

func keyLimits(k client.Key) string {
	text := "read-write"
	if k.ReadOnly {
		text = "read-only"
	}
	if k.Path != "" {
		text += " below " + cli.Printable(k.Path)
	}
	return text
}

func keyJSON(sh *shell.Shell, k client.Key) map[string]any {
	kind := "key"
	if k.Kind != client.KindKey {
		kind = "token"
	}
	uids := ""
	if k.Proxy() {
		uids = fmt.Sprintf("%d-%d", k.FirstUID, k.LastUID)
	}
	return map[string]any{
		"id": k.ID, "kind": kind, "name": k.Name, "user": sh.Env.Names.User(k.UID), "uid": k.UID, "path": cmp.Or(k.Path, "/"), "read_only": k.ReadOnly,
		"made": k.Made.Format(time.RFC3339), "until": k.Ends.Format(time.RFC3339), "made_on": k.MadeOn, "of": k.Of, "uids": uids,
		"parent": k.Parent,
	}
}

func runKeyList(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	keys, err := sh.FS.AccessKeys().List(ctx, client.ListKeysOptions{AllUsers: sh.Opts.On("all")})
	if err != nil {
		return err
	}
	t, listed := cli.Table{}, 0
	t.Add("Key", "Name", "User", "Access", "Until", "Created by")
	for _, k := range keys {
		if k.Kind == client.KindCode || k.Of != "" && !sh.Opts.On("tokens") {
			continue
		}
		if listed++; sh.JSON {
			sh.PrintJSON(keyJSON(sh, k))
		}
		name := cmp.Or(cli.Printable(k.Name), "-")
		if k.Of != "" {
			name = cmp.Or(k.Name, "token") + " of " + k.Of
		}
		maker := cmp.Or(k.MadeOn, "-")
		if k.Parent != "" {
			maker = "key " + k.Parent
		}
		t.Add(k.ID, name, keyUser(sh, k), keyLimits(k), keyEnd(sh, k), maker)
	}
	switch {
	case sh.JSON:
	case listed == 0:
		sh.Notify("There are no keys. Create one with 'dfs key new'.")
	default:
		t.Print(sh.Out)
	}
	return nil
}

// noSuchKey adds a hint to the error for a key that the master does not know.
func noSuchKey(id string, err error) error {
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !strings.HasPrefix(id, "DFS") {
		return errors.New("expected a key id, which begins with DFS; 'dfs key list' shows the ids")
	}
	return fmt.Errorf("you have no key %s; 'dfs key list' shows your keys", id)
}

func runKeyRemove(ctx context.Context, sh *shell.Shell, args []string) error {
	var ids []string
	for _, arg := range args {
		id := client.TokenProof(arg).ID // the argument may be a whole token
		if !strings.HasPrefix(dfs.KeyText(id), "DFS") {
			return noSuchKey(id, fs.ErrNotExist)
		}
		ids = append(ids, id)
	}
	for _, id := range ids { // one that is gone already must not delay the revocation of the others
		k, err := sh.FS.AccessKeys().Revoke(ctx, id)
		switch {
		case err != nil:
			sh.Fail(noSuchKey(id, err))
		case sh.JSON:
			sh.PrintJSON(keyJSON(sh, k))
		default:
			sh.Printf("Removed %s; gateways that reach a master stop accepting it within 5 seconds\n", k.ID)
		}
	}
	return nil
}

func runKeyToken(ctx context.Context, sh *shell.Shell, args []string) error {
	life, err := keyLife(sh, 7*day)
	if err != nil {
		return err
	}
	id := client.TokenProof(args[0]).ID
	k, token, err := sh.FS.AccessKeys().CreateToken(ctx, id, life)
	switch {
	case err != nil:
		return noSuchKey(id, err)
	case sh.JSON:
		line := keyJSON(sh, k)
		line["token"] = token
		sh.PrintJSON(line)
	default:
		if k.Proxy() {
			sh.Notify("Like its key, the token can act as %s.", keyUser(sh, k))
		}
		sh.Printf("%s\n", token)
	}
	return nil
}

// gatewayRegisterTimeout is the time within which a running gateway contacts a new leader.
const gatewayRegisterTimeout = 8 * time.Second

func noGateway(whom string) error {
	return fmt.Errorf("no running gateway serves %s. "+
		"A gateway serves the users that its token allows (see 'dfs admin members'), and root only if the token was created with --root. "+
		"'dfs gateway --help' explains how to start one", whom)
}

// findGateway returns the address of a gateway, and waits for one to register if necessary.
func findGateway(ctx context.Context, sh *shell.Shell) (string, error) {
	tick := time.NewTicker(cli.ReadyPoll * 5)
	defer tick.Stop()
	for giveUp := time.After(gatewayRegisterTimeout); ; {
		gateways, err := sh.FS.AccessKeys().Gateways(ctx)
		if err != nil {
			return "", err
		}
		if len(gateways) > 0 {
			return gateways[0], nil
		}
		select {
		case <-tick.C:
		case <-giveUp:
			return "", noGateway(sh.Env.Names.User(sh.FS.IDs.UID))
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

func runWeb(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	address, err := findGateway(ctx, sh)
	if err != nil {
		return err
	}
	code, err := sh.FS.AccessKeys().CreateSignInCode(ctx)
	if err != nil {
		return err
	}
	link := address + "/in#" + code // browsers do not send the fragment to the server
	if sh.JSON {
		sh.PrintJSON(map[string]any{"url": link, "gateway": address})
		return nil
	}
	if sh.Env.ErrIsTerminal {
		sh.Notify("Open this link within a minute. It works only once.")
	}
	sh.Printf("%s\n", link)
	return nil
}
