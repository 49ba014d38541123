package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/accounts"
	"dfs/internal/auth"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/wording"
)

func runToken(ctx context.Context, sh *shell.Shell, args []string) error {
	if id, ok := sh.Opts["revoke"]; ok {
		if len(args) > 0 || slices.ContainsFunc(sh.Verb.Flags, func(f shell.Flag) bool { return f.Name != "revoke" && sh.Opts.On(f.Name) }) {
			return cli.Usagef("--revoke takes one token id and no other arguments")
		}
		return revoke(ctx, sh, id)
	}
	if len(args) == 0 {
		return cli.Usagef("Not enough arguments: expected 1 but got 0")
	}
	life, joins, name := 24*time.Hour, 1, ""
	var err error
	if text, ok := sh.Opts["for"]; ok {
		if life, err = conf.ParseDuration(text); err != nil {
			return cli.Usagef("-for %s: expected a duration such as 24h or 7d, at most 720h (30d)", text)
		}
	}
	if text, ok := sh.Opts["joins"]; ok {
		if joins, err = strconv.Atoi(text); err != nil {
			return cli.Usagef("-joins %s: expected a number", text)
		}
	}
	role := args[0]
	switch {
	case role == "gateway":
		return cli.Usagef("a gateway logs in as a client; run 'dfs admin token client NAME --gateway'")
	case !slices.Contains(auth.TokenRoles(), auth.Role(role)):
		return cli.Usagef("unknown role %q: expected client, monitor, admin, chunkserver or master", role)
	case !auth.Role(role).Numbered() && len(args) < 2:
		return cli.Usagef("a token for the role %s requires a name for the new member", role)
	case len(args) > 1:
		name = args[1]
	}
	if arg, given := sh.Opts["path"]; given {
		if sh.Opts["path"], err = limitPath(ctx, sh, arg); err != nil {
			return err
		}
	}
	users, specified, err := usersFor(sh.Opts)
	if err != nil {
		return err
	}
	o := client.TokenOptions{Role: role, Name: name, Life: life, Joins: joins, KeepKeys: sh.Opts.On("keep-keys"), Provisioner: sh.Opts.On("provisioner")}
	o.Mirror = sh.Opts.On("mirror")
	prefix := sh.Opts.On("prefix")
	switch {
	case specified && (role != "client" || joins != 1 && !prefix):
		return cli.Usagef("--root, --user, --uids, --gids, --read-only, --path and --gateway apply only to a token for a single client, or with --prefix")
	case (prefix || o.Provisioner) && role != "client":
		return cli.Usagef("--prefix and --provisioner apply only to a client token")
	case o.Provisioner && (!sh.Opts.On("root") || users.Path == ""):
		return cli.Usagef("--provisioner requires --root, and --path with a directory other than /")
	case o.Mirror && (!sh.Opts.On("root") || !users.ReadOnly || users.Gateway || prefix):
		return cli.Usagef("--mirror requires a client token with --root and --read-only, and without --gateway and --prefix")
	case prefix:
		o.Name, o.NamePrefix = "", name
	}
	if specified {
		o.Users = &users
	}
	if o.KeepKeys && sh.Opts.On("revoke-keys") {
		return cli.Usagef("--keep-keys and --revoke-keys cannot be used together")
	}
	var members []client.Member
	if !prefix { // a provisioner cannot list them
		if members, err = sh.FS.Cluster.Members(ctx); err != nil {
			return err
		}
	}
	holder := slices.IndexFunc(members, func(m client.Member) bool { return m.Role == role && m.Name == name && !m.Expelled })
	if holder >= 0 && !o.KeepKeys && !sh.Opts.On("revoke-keys") {
		if err := checkNoKeys(ctx, sh, role+" "+name); err != nil {
			return err
		}
	}
	token, err := sh.FS.Cluster.CreateJoinToken(ctx, o)
	if err != nil {
		return err
	}
	verb := "login"
	if o.Mirror {
		verb += " --keep-current"
	}
	if auth.Role(role).Numbered() {
		verb = "join"
	}
	if prefix {
		verb += " --name NAME"
	}
	call, until := fmt.Sprintf("dfs %s %s ", verb, joinAddresses(ctx, sh)), sh.Env.Now().Add(life)
	if sh.JSON {
		sh.PrintJSON(map[string]any{"token": token, "command": call + token, "until": until.Format(time.RFC3339), "name_in_use": holder >= 0})
		return nil
	}
	if holder >= 0 {
		sh.Notify("%s %s has had access since %s. "+
			"If another machine logs in with this token, the current one loses access, including its mounts and programs. "+
			"Choose another name to keep both",
			role, name, members[holder].Since.In(sh.Env.Zone).Format(time.DateTime))
	}
	if prefix {
		sh.Notify("Replace NAME with a different word on each machine. The machine then joins as %s-NAME", name)
	}
	if users.Gateway {
		sh.Notify("Log in as the user that runs the gateway. If you installed the deb or rpm package, prefix the command with 'sudo -u dfs-gateway -H'")
	}
	if users.Path != "" {
		if _, err := sh.FS.Lstat(ctx, users.Path); errors.Is(err, fs.ErrNotExist) {
			sh.Notify("%s does not exist yet; the client cannot access anything until you create it", users.Path)
		}
	}
	if !sh.Env.OutIsTerminal {
		fmt.Fprintln(sh.Out, call+token)
		return nil
	}
	fmt.Fprint(sh.Out, cli.Wrapped(sh.Env.Out, fmt.Sprintf("Run this command on the new machine before %s:\n\n  %s-\n\nPaste this token at the prompt:\n\n  %s\n\n"+
		"The prompt keeps the token out of the shell's history and 'ps'. If that does not matter, pass the token in place of the \"-\".\n",
		until.In(sh.Env.Zone).Format(time.DateTime), call, token)))
	return nil
}

// checkNoKeys refuses a token whose use would revoke keys, so that the administrator decides.
func checkNoKeys(ctx context.Context, sh *shell.Shell, member string) error {
	keys, err := sh.FS.AccessKeys().List(ctx, client.ListKeysOptions{AllUsers: true})
	if err != nil {
		return err
	}
	keys = slices.DeleteFunc(keys, func(k client.Key) bool { return k.MadeOn != member || k.Kind != client.KindKey })
	if len(keys) == 0 {
		return nil
	}
	return &cli.Refusal{Text: fmt.Sprintf("a new login of %s would revoke the %s that its users have created. "+
		"Add --keep-keys if you still trust the machine, or --revoke-keys", member, wording.Count(len(keys), "key"))}
}

// joinAddresses returns the addresses for a join or login command: all masters, the leader first.
// For a single master it returns the address by which this machine knows it.
func joinAddresses(ctx context.Context, sh *shell.Shell) string {
	masters, err := sh.FS.Cluster.Masters(ctx)
	if len(masters) == 1 && cli.HostOf(masters[0].Addr) == "localhost" {
		return wording.Quote(cli.ShortAddress(publicAddress(sh, masters[0].Addr)))
	}
	if err != nil || len(masters) == 0 || len(masters) == 1 && len(sh.At.Masters) == 1 && sh.At.LoginDir == "" {
		return wording.Quote(cli.ShortAddress(sh.At.Masters[0]))
	}
	var addrs []string
	for _, m := range masters {
		if m.Leads {
			addrs = slices.Insert(addrs, 0, cli.ShortAddress(m.Addr))
		} else {
			addrs = append(addrs, cli.ShortAddress(m.Addr))
		}
	}
	return wording.Quote(strings.Join(rpc.Addresses(addrs), ","))
}

// publicAddress replaces "localhost" in the address of a master that listens on all interfaces. The
// master reports the name by which it was called until a server has dialed its real address.
func publicAddress(sh *shell.Shell, addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	if hosts, _ := cli.OwnHosts(); len(hosts) == 1 {
		return net.JoinHostPort(hosts[0], port)
	}
	sh.Notify("Replace ADDRESS with the address at which other machines reach this one")
	return net.JoinHostPort("ADDRESS", port)
}

func revoke(ctx context.Context, sh *shell.Shell, id string) error {
	t, err := sh.FS.Admin().RevokeJoinToken(ctx, id)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("no token has the id %s; 'dfs admin tokens' lists the ids", id)
	}
	if err != nil {
		return err
	}
	if sh.JSON {
		sh.PrintJSON(tokenJSON(t))
		return nil
	}
	fmt.Fprintf(sh.Out, "Revoked token %s\n", t.ID)
	if len(t.Members) > 0 {
		fmt.Fprintln(sh.Out, "Members that joined with it still have access. To expel them too, run:")
		for _, name := range t.Members {
			fmt.Fprintf(sh.Out, "  dfs admin expel %s %s\n", t.Role, name)
		}
	}
	return nil
}

// usersFor parses the options that limit the users, groups, path and access of a client. specified
// is false if there are none, so that the master's default applies.
func usersFor(opts map[string]string) (users client.Users, specified bool, err error) {
	users, specified, err = idsFor(opts)
	groups, some := opts["gids"]
	_, readOnly := opts["read-only"]
	path, below := opts["path"]
	_, gateway := opts["gateway"]
	if err != nil || !some && !readOnly && !below && !gateway {
		return users, specified, err
	}
	if !specified {
		users = client.AllButRoot()
	}
	if some {
		if users.Only != nil || users.First == 0 {
			return users, false, cli.Usagef("--gids cannot be used with --root or --user")
		}
		if _, err := auth.ParseRanges(groups); err != nil {
			return users, false, cli.Usagef("--gids %s: expected group ids that exclude root's group, such as 1000-1999,100", groups)
		}
	}
	if users.Path, err = dfs.CleanLimit(path); err != nil || below && path == "" {
		return users, false, cli.Usagef("--path %.200q: expected the absolute path of a dfs directory without \"..\", such as /backups", path)
	}
	users.Groups, users.ReadOnly, users.Gateway = groups, readOnly, gateway
	return users, true, nil
}

// idsFor parses --root, --user and --uids.
func idsFor(opts map[string]string) (users client.Users, specified bool, err error) {
	_, root := opts["root"]
	name, one := opts["user"]
	ids, some := opts["uids"]
	switch {
	case root && (one || some) || one && some:
		return users, false, cli.Usagef("only one of --root, --user and --uids can be given")
	case one:
		who, err := lookupUser(name)
		return client.Users{Only: &who}, true, err
	case some:
		var ok bool
		if users.First, users.Last, ok = uidRange(ids); !ok {
			return users, false, cli.Usagef("--uids %s: expected a range of user ids such as 1000-1999; to include root, use --root", ids)
		}
		return users, true, nil
	}
	return users, root, nil
}

// uidRange parses a range of user ids such as "1000-1999". The range must not include root.
func uidRange(text string) (first, last uint32, ok bool) {
	low, high, _ := strings.Cut(text, "-")
	from, err1 := strconv.ParseUint(strings.TrimSpace(low), 10, 32)
	to, err2 := strconv.ParseUint(strings.TrimSpace(high), 10, 32)
	return uint32(from), uint32(to), err1 == nil && err2 == nil && from != 0 && from <= to
}

// lookupUser returns the ids of a local user, given by name or number.
func lookupUser(name string) (client.Caller, error) {
	names := accounts.System()
	if uid, ok := names.UID(name); ok {
		groups, err := names.Groups(uid)
		if err != nil {
			return client.Caller{}, err
		}
		if len(groups) > 0 {
			return client.Caller{UID: uid, GID: groups[0], Groups: groups[1:]}, nil
		}
	}
	return client.Caller{}, fmt.Errorf("--user %s: no user with this name or id exists on this machine", name)
}
