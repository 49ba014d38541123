package main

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
	"dfs/internal/quote"
)

// `dfs key` and `dfs web` create the credentials of programs and browsers for a gateway.

const day = 24 * time.Hour

func keyVerbs() []*verb {
	return []*verb{
		{
			name: "new", parent: "key",
			usage: "[--name <text>] [--path <dir>] [--read-only] [--days <n> | --until <day>] [--uids <first-last>]",
			short: "Make a key by which a program asks as you, through a gateway",
			long:  "The secret is shown once. A key never allows more than this machine may do, and ends when the machine is expelled or logs in anew.",
			flags: []flagDef{
				{name: "name", value: "text", help: "what it is for"},
				{name: "path", value: "dir", help: "it stays below this directory"},
				{name: "read-only", help: "it can change nothing"},
				{name: "days", value: "n", help: "for how many days it is good, up to 3660 (90)"},
				{name: "until", value: "day", help: "the last day on which it is good, as in 2027-03-22"},
				{name: "uids", value: "first-last", help: "for administrators: it asks not as you but for any of these users, as Hue does"},
			},
			max: noLimit, printsJSON: true, run: runKeyNew,
		},
		{
			name: "list", aliases: []string{"ls"}, parent: "key", usage: "[--tokens] [--all]", short: "List your keys and sign-ins",
			flags: []flagDef{
				{name: "tokens", help: "also the tokens that were made of the keys"},
				{name: "all", help: "those of all users, for administrators"},
			},
			max: noLimit, printsJSON: true, run: runKeyList,
		},
		{
			name: "remove", aliases: []string{"rm"}, parent: "key", usage: "<id> ...", short: "End keys, tokens or sign-ins",
			long: "The tokens of a key end with it, and so does what is under way by it, within 30 seconds. An administrator can remove everybody's.",
			min:  1, max: noLimit, printsJSON: true, run: runKeyRemove,
		},
		{
			name: "token", parent: "key", usage: "[--days <n>] <id>", short: "Make a token of a key: one word that may stand in an address, and ends",
			long:  "WebHDFS takes it as delegation. It is made on the machine that has made the key.",
			flags: []flagDef{{name: "days", value: "n", help: "for how many days it is good, up to 30 (7)"}},
			min:   1, max: 1, printsJSON: true, run: runKeyToken,
		},
	}
}

func webVerb() *verb {
	return &verb{
		name: "web", short: "Print a link that signs your browser in to the cluster's web page",
		long: "The link works once, within a minute, and the sign-in lasts 12 hours. It allows what you may do on this machine.",
		max:  noLimit, printsJSON: true, run: runWeb,
	}
}

// keyLife parses the lifetime of a key or token from --days or --until.
func (sh *shell) keyLife(standard time.Duration) (time.Duration, error) {
	days, inDays := sh.opts["days"]
	until, byDay := sh.opts["until"]
	switch {
	case inDays && byDay:
		return 0, usagef("give --days or --until, not both")
	case inDays:
		n, err := strconv.ParseUint(strings.TrimSpace(days), 10, 16)
		if err != nil || n == 0 {
			return 0, usagef("--days %s: want a number of days", days)
		}
		return time.Duration(n) * day, nil
	case byDay:
		last, err := time.ParseInLocation(time.DateOnly, strings.TrimSpace(until), sh.env.zone)
		life := last.AddDate(0, 0, 1).Sub(sh.env.now())
		if err != nil || life <= 0 {
			return 0, usagef("--until %s: want today or a later day, as in %s", until, sh.env.now().Add(standard).Format(time.DateOnly))
		}
		return life, nil
	}
	return standard, nil
}

func runKeyNew(ctx context.Context, sh *shell, args []string) (err error) {
	if err := noOperands(args); err != nil {
		return err
	}
	o := client.KeyOptions{Name: sh.opts["name"], ReadOnly: sh.opts.on("read-only")}
	if o.Life, err = sh.keyLife(90 * day); err != nil {
		return err
	}
	if path, given := sh.opts["path"]; given {
		if o.Path, err = sh.keyPath(ctx, path); err != nil {
			return err
		}
	}
	if ids, given := sh.opts["uids"]; given {
		var ok bool
		if o.FirstUID, o.LastUID, ok = uidRange(ids); !ok {
			return usagef("--uids %s: want the ids of users as in 1000-59999, without root", quote.Shell(ids))
		}
	}
	k, secret, err := sh.fs.MakeKey(ctx, o)
	if err != nil {
		return err
	}
	if len(k.Gateways) == 0 {
		sh.notify("The key is of no use yet: %v", noGateway("this key"))
	}
	if sh.json {
		line := sh.keyJSON(k)
		line["secret"], line["gateways"] = secret, append([]string{}, k.Gateways...)
		sh.printJSON(line)
		return nil
	}
	t := table{}
	t.add("Key", k.ID)
	t.add("Secret", secret)
	if len(k.Gateways) > 0 {
		t.add("Gateway", k.Gateways[0])
	}
	t.print(sh.out)
	sh.printf("\nThe secret is shown this once. The key asks as %s, %s, until %s.\n", sh.keyUser(k), keyLimits(k), sh.keyEnd(k))
	return nil
}

// keyPath validates the directory that --path names. Otherwise a mistake would show only when a
// program uses the key.
func (sh *shell) keyPath(ctx context.Context, arg string) (string, error) {
	if !strings.HasPrefix(arg, "/") {
		return "", usagef("--path %s: want a directory, by its path from the root", quote.Shell(arg))
	}
	switch info, err := sh.fs.Lstat(ctx, arg); {
	case err != nil:
		return "", withPath(arg, err)
	case !info.Mode.IsDir():
		return "", failuref(arg, "is no directory; a symbolic link does not count as one here")
	}
	return arg, nil
}

func (sh *shell) keyUser(k client.Key) string {
	if k.Proxy() {
		return fmt.Sprintf("any of the users %d-%d", k.FirstUID, k.LastUID)
	}
	if name := sh.env.names.User(k.UID); name != fmt.Sprint(k.UID) {
		return fmt.Sprintf("%s (%d)", name, k.UID)
	}
	return fmt.Sprint("user ", k.UID)
}

func (sh *shell) keyEnd(k client.Key) string {
	return k.Ends.In(sh.env.zone).Format("2006-01-02 15:04")
}

func keyLimits(k client.Key) string {
	text := "reads and writes"
	if k.ReadOnly {
		text = "only reads"
	}
	if k.Path != "" {
		text += " below " + printable(k.Path)
	}
	return text
}

func (sh *shell) keyJSON(k client.Key) map[string]any {
	kind := "key"
	if k.Kind != client.KindKey {
		kind = "token"
	}
	uids := ""
	if k.Proxy() {
		uids = fmt.Sprintf("%d-%d", k.FirstUID, k.LastUID)
	}
	return map[string]any{
		"id": k.ID, "kind": kind, "name": k.Name, "user": sh.env.names.User(k.UID), "uid": k.UID, "path": cmp.Or(k.Path, "/"), "read_only": k.ReadOnly,
		"made": k.Made.Format(time.RFC3339), "until": k.Ends.Format(time.RFC3339), "made_on": k.MadeOn, "of": k.Of, "uids": uids,
	}
}

func runKeyList(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	keys, err := sh.fs.Keys(ctx, sh.opts.on("all"))
	if err != nil {
		return err
	}
	t, listed := table{}, 0
	t.add("Key", "Name", "User", "May", "Until", "Made on")
	for _, k := range keys {
		if k.Kind == client.KindCode || k.Of != "" && !sh.opts.on("tokens") {
			continue
		}
		if listed++; sh.json {
			sh.printJSON(sh.keyJSON(k))
		}
		name := cmp.Or(printable(k.Name), "-")
		if k.Of != "" {
			name = cmp.Or(k.Name, "token") + " of " + k.Of
		}
		t.add(k.ID, name, sh.keyUser(k), keyLimits(k), sh.keyEnd(k), cmp.Or(k.MadeOn, "-"))
	}
	switch {
	case sh.json:
	case listed == 0:
		sh.notify("There are no keys: 'dfs key new' makes one.")
	default:
		t.print(sh.out)
	}
	return nil
}

// noSuchKey adds a hint to the error for a key that the master does not know.
func noSuchKey(id string, err error) error {
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !strings.HasPrefix(id, "DFS") {
		return errors.New("a key is named by its id, which begins with DFS: 'dfs key list' shows them")
	}
	return fmt.Errorf("you have no key %s: 'dfs key list' shows them", id)
}

func runKeyRemove(ctx context.Context, sh *shell, args []string) error {
	for _, arg := range args {
		id := client.TokenProof(arg).ID // the argument may be a whole token
		k, err := sh.fs.RemoveKey(ctx, id)
		switch {
		case err != nil:
			sh.fail(noSuchKey(id, err))
		case sh.json:
			sh.printJSON(sh.keyJSON(k))
		default:
			sh.printf("Removed %s; gateways end its use within 30 seconds\n", k.ID)
		}
	}
	return nil
}

func runKeyToken(ctx context.Context, sh *shell, args []string) error {
	life, err := sh.keyLife(7 * day)
	if err != nil {
		return err
	}
	id := client.TokenProof(args[0]).ID
	k, token, err := sh.fs.MakeKeyToken(ctx, id, life)
	switch {
	case err != nil:
		return noSuchKey(id, err)
	case sh.json:
		line := sh.keyJSON(k)
		line["token"] = token
		sh.printJSON(line)
	default:
		if k.Proxy() {
			sh.notify("The token asks as %s, as its key does.", sh.keyUser(k))
		}
		sh.printf("%s\n", token)
	}
	return nil
}

// gatewayRegisterTimeout is the time within which a running gateway contacts a new leader.
const gatewayRegisterTimeout = 8 * time.Second

func noGateway(whom string) error {
	return fmt.Errorf("no gateway runs that serves %s. Each serves the users of its token ('dfs admin members'), and root only if that has --root; 'dfs gateway --help' says how one is started", whom)
}

// gateway returns the address of a gateway, and waits for one to register if necessary.
func (sh *shell) gateway(ctx context.Context) (string, error) {
	tick := time.NewTicker(readyPoll * 5)
	defer tick.Stop()
	for giveUp := time.After(gatewayRegisterTimeout); ; {
		gateways, err := sh.fs.Gateways(ctx)
		if err != nil {
			return "", err
		}
		if len(gateways) > 0 {
			return gateways[0], nil
		}
		select {
		case <-tick.C:
		case <-giveUp:
			return "", noGateway(sh.env.names.User(sh.fs.ids.uid))
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

func runWeb(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	address, err := sh.gateway(ctx)
	if err != nil {
		return err
	}
	code, err := sh.fs.MakeCode(ctx)
	if err != nil {
		return err
	}
	link := address + "/in#" + code // browsers do not send the fragment to the server
	if sh.json {
		sh.printJSON(map[string]any{"url": link, "gateway": address})
		return nil
	}
	if sh.env.errIsTerminal {
		sh.notify("Open this link within a minute. It works once.")
	}
	sh.printf("%s\n", link)
	return nil
}
